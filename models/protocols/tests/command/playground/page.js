// The means by which the tests in playground.rs read and use the playground's page.
const all = selector => [...document.querySelectorAll(selector)];
const text = selector =>
  all(selector)
    .map(element => element.textContent)
    .join("|");
const violated = () => all("#properties .violated").map(item => item.textContent);
const caption = node => text(`#${node} .state_view em`);
// The terms of a Raft node's entries. Those that it knows to be committed are in brackets.
const log = node =>
  all(`#${node} .state_view :is(b, i)`)
    .map(tile => (tile.matches("b") ? `[${tile.lastChild.textContent}]` : tile.lastChild.textContent))
    .join(" ");
const save = async () => (await fetch(document.querySelector("#save").href)).text();

// Waits for a condition. The limit only keeps a broken page from hanging the test.
async function until(what, condition) {
  const deadline = Date.now() + 120_000;
  while (!condition()) {
    expect(Date.now() < deadline, `it never happens that ${what}: ${text("#sentence")}`);
    await new Promise(resolve => setTimeout(resolve, 2));
  }
}
const settled = () => until("the page has its answers", () => document.body.ariaBusy === "false");

// Clicks the last element whose text begins with `words`. A pointer must be able to reach it.
async function click(selector, words = "") {
  const found = all(selector).findLast(element => element.textContent.startsWith(words));
  expect(found, `no ${selector} begins with "${words}": ${text(selector)}`);
  found.scrollIntoView({ block: "nearest" });
  const { left, top, width, height } = found.getBoundingClientRect();
  const atCentre = document.elementsFromPoint(left + width / 2, top + height / 2);
  // Only a message in flight may pass over it.
  const hit = atCentre.find(element => found.contains(element) || !element.matches(".message"));
  expect(found.contains(hit), `${selector} is covered by ${hit?.outerHTML}`);
  found.click();
  await settled();
}

// Chooses from the menu of a node.
async function tell(node, choice) {
  await click(`#${node} .disc`);
  await click("#menu button", choice);
}

// Delivers the latest such message.
async function deliver(label, from, to) {
  await click(`.message[aria-label="${label} from ${from} to ${to}"]`);
  await click("#menu button", "Deliver");
}

await settled();

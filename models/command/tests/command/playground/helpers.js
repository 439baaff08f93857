// The means by which the tests in playground.rs read and play a run.
const text = selector =>
  all(selector)
    .map(element => element.textContent)
    .join("|");
const violated = () => all("#safety .violated").map(item => item.textContent);
const caption = node => text(`#state-${node[1]} .state_view em`);
// The terms of a Raft node's entries. Those that it knows to be committed are in brackets.
const log = node =>
  all(".logs tr")
    .filter(row => row.firstChild.textContent === node)
    .flatMap(row => all("b, i", row))
    .map(tile => (tile.matches("b") ? `[${tile.lastChild.textContent}]` : tile.lastChild.textContent))
    .join(" ");
const replies = () => all(".diagram .event:is(.reply, .violating)").map(line => line.textContent);
const save = async () => (await fetch(one("#save").href)).text();

// Waits for a condition. The limit only keeps a broken page from hanging the test.
async function until(what, condition) {
  const deadline = Date.now() + 120_000;
  while (!condition()) {
    expect(Date.now() < deadline, `it never happens that ${what}: ${text("#notice")}`);
    await new Promise(resolve => setTimeout(resolve, 2));
  }
}
// While the run plays, its diagram is nearly always some steps behind.
const settled = () =>
  until("the page has its answers", () => {
    const isDrawn = text("#play") === "Pause" || one("#counterexample").ariaBusy !== "true";
    return document.body.ariaBusy === "false" && isDrawn;
  });

// Clicks the last element whose text begins with `words`. A pointer must be able to reach it.
async function click(selector, words = "") {
  const found = all(selector).findLast(element => element.textContent.startsWith(words));
  expect(found, `no ${selector} begins with "${words}": ${text(selector)} ${text("#notice")}`);
  found.scrollIntoView({ block: "nearest" });
  const { left, top, width, height } = found.getBoundingClientRect();
  const atCentre = document.elementsFromPoint(left + width / 2, top + height / 2);
  // Only a message in flight may pass over it.
  const hit = atCentre.find(element => found.contains(element) || !element.matches(".message"));
  expect(found.contains(hit), `${selector} is covered by ${hit?.outerHTML}`);
  found.click();
  await settled();
}

async function playFast() {
  one("#speed").value = "16×";
  await click("#play", "Play");
}

// Chooses from the menu of a node.
async function tell(node, choice) {
  await click(`#${node}`);
  await click("#menu button", choice);
}

// Chooses from the menu of the latest such message.
async function handle(label, from, to, choice) {
  await click(`.message[aria-label="${label} from ${from} to ${to}"]`);
  await click("#menu button", choice);
}
const deliver = (label, from, to) => handle(label, from, to, "Deliver");

await settled();

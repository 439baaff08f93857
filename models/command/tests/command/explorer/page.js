// The means by which the tests in explorer.rs read and use the Explorer's page.
const texts = selector => all(selector).filter(element => element.checkVisibility()).map(element => element.innerText);
const text = selector => texts(selector).join("|");
const violated = () => all("#properties li:is(.violated, .later)").map(item => item.textContent);

// Waits until the page has all its answers.
async function settled() {
  for (let polls = 0; ; polls += 1) {
    expect(polls < 20000, `the page of ${location} never shows its run`);
    await new Promise(resolve => setTimeout(resolve, 10));
    if (explorer.run && !document.querySelector("[aria-busy=true]")) return;
  }
}

// Opens the list of the run's steps.
async function listSteps() {
  one(".path-list").parentElement.open = true;
  explorer.lower.follow();
  await settled();
}

// Clicks the element whose text begins with `words`.
async function click(selector, words = "") {
  const found = all(selector).find(element => element.textContent.startsWith(words));
  expect(found, `no ${selector} begins with ${words}: ${all(selector).map(element => element.textContent).join("; ")}`);
  found.dispatchEvent(new MouseEvent("click", { bubbles: true, cancelable: true }));
  await settled();
  await settled();
}
const take = words => click("#choices a", words);

await settled();

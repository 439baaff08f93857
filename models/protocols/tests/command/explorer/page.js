// The means by which the tests in explorer.rs read and use the Explorer's page.
const texts = selector => all(selector).filter(element => element.checkVisibility()).map(element => element.innerText);
const text = selector => texts(selector).join("|");
const violated = () => all("#properties li.violated").map(item => item.textContent);

// Waits until the page shows the path in its address, and has all its answers.
async function settled() {
  for (let polls = 0; ; polls += 1) {
    expect(polls < 20000, `the page of ${location} never shows its path`);
    await new Promise(resolve => setTimeout(resolve, 10));
    const path = location.hash.slice("#/steps".length).split("?")[0];
    const isShown = app.farthestStep().path === path && explorer.run?.path === path.slice(1);
    if (isShown && !document.querySelector("[aria-busy=true]")) return;
  }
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

// Makes each kind of move in Figure 8, and compares the run's page with stateright's panes.
const SAFETY = "State Machine Safety";
const names = selector => all(selector).map(item => item.textContent).sort().join();
async function agree(what, step, expected) {
  await settled();
  await settled();
  const [upper, lower] = [text("#place"), text(".main-flex-left h2").split("|")[0]];
  expect(upper === `After step ${step}` && lower === `Properties after step ${step}`, `${what}: ${upper}; ${lower}`);
  expect(names("#safety .violated") === names("#properties .violated"), `${what}: the verdicts differ`);
  const failing = violated().filter(name => name === SAFETY || name.includes("specification"));
  expect(failing.length === expected, `${what}: ${violated()}`);
  // The effects below are those of the selected row above.
  const effects = text(".main-flex-right .font-small");
  for (const line of all(`#step-${step} .details .output`))
    expect(effects.includes(line.textContent), `${what}: ${line.textContent} is not in ${effects}`);
}
const takeNext = () => all("#choices a").at(-1).click();
const back = async step => {
  history.back();
  await until("the page goes back", () => text("#place") === `After step ${step}`);
};

await agree("at the mistake", 7, 1);
takeNext();
await agree("a next action", 8, 1);
await back(7);
await agree("Back", 7, 1);
await click("#step-15");
await agree("at the end", 15, 2);
await click("#step-p4");
await agree("in the prefix", "p4", 0);

await click("#bug");
await click("#step-7");
await agree("without the bug", 7, 0);
one("#bug").focus();
one("#bug").dispatchEvent(new KeyboardEvent("keydown", { key: "ArrowRight", bubbles: true }));
await agree("an arrow key after a check box", 8, 0);
takeNext();
await agree("a next action without the bug", 9, 0);
expect(!one("#bug").checked && !one(".mistake"), "leaves it off");
await back(8);
await agree("Back without the bug", 8, 0);

await click("#bug");
await click("#step-7");
await click("#link-0-1");
await agree("a cut link", 8, 1);
await tell("n2", "Fire Election");
await agree("a timer", 9, 1);
const deliveries = () => all("#choices a").filter(link => link.textContent.startsWith("n0 receives from n2: RequestVote")).length;
const before = deliveries();
await handle("RequestVote", "n2", "n0", "Drop");
await agree("a lost message", 10, 1);
expect(deliveries() === before - 1, "which cannot arrive any more");
await deliver("RequestVote", "n2", "n1");
await agree("a delivery", 11, 1);
await tell("n0", "Crash");
await agree("a crash", 12, 1);
await playFast();
await until("the play goes on", () => one("#step-16"));
await click("#play", "Pause");
await settled();
await agree("a pause", explorer.viewer.id, violated().filter(name => name === SAFETY).length + 1);

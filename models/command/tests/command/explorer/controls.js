// Uses each control of stateright's own page.
const toggle = label => all("label").find(element => element.textContent.includes(label)).querySelector("input").click();
const state = () => all(".main-flex-right .font-small")[0];
async function until(what, condition) {
  for (let polls = 0; !condition(); polls += 1) {
    expect(polls < 20000, `it never happens that ${what}`);
    await new Promise(resolve => setTimeout(resolve, 10));
  }
}

expect(text(".main-flex-right h2").startsWith("The effects") && !state().textContent.includes("n2 durable"), "at first, the effects are shown");
toggle("Complete State?");
await until("the whole state is shown", () => text(".main-flex-right h2").startsWith("The state"));
expect(state().textContent.includes("n2 durable"), "and it has every node");
toggle("Compact?");
expect(state().style.whiteSpace === "normal", "it can be compact");

expect(text("#properties") !== "", "the verdicts in the selected state are shown");
toggle("Current state?");
expect(text("#properties") === "", "and can be hidden");

toggle("Per-state?");
const verdicts = () => all(".path-list a").map(link => link.dataset.verdict);
await until("each state has a verdict", () => verdicts().length > 0 && verdicts().every(Boolean));
expect(verdicts()[0] === "✓" && verdicts().at(-1) === "⚠", "the first is safe, and the last is not");
toggle("Per-state?");
await until("those are hidden too", () => !verdicts().some(Boolean));

const last = text("#place");
document.body.dispatchEvent(new KeyboardEvent("keydown", { key: "k", bubbles: true }));
await until("the key k goes back", () => text("#place") !== last);

all(".main-flex button")[0].click();
for (let polls = 0; !(await (await fetch(".status")).json()).done; polls += 1) {
  expect(polls < 20000, "stateright's search never ends");
  await new Promise(resolve => setTimeout(resolve, 20));
}

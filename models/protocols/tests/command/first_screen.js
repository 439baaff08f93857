// Returns what a reader misses on the page of a counterexample: a part that is not on the first
// screen, or a step that no click brings forth.
const all = selector => [...document.querySelectorAll(selector)];
const isSeen = element => {
  const { left, top, width } = element.getBoundingClientRect();
  return element.contains(document.elementFromPoint(left + width / 2, top + 6));
};
const firsts = [".counterexample h1", ".verdict h2", ".lanes", ".step.mistake"].flatMap(part => all(part).slice(0, 1));
const missed = firsts.filter(element => !isSeen(element));

for (const button of all(".fold button")) {
  expect(button.checkVisibility() && button.ariaExpanded === "false", "a fold is closed, and can be seen");
  button.click();
}
missed.push(...all(".step, .arrows svg").filter(element => !element.checkVisibility()));
return missed.map(element => element.outerHTML.slice(0, 80));

// Returns what a reader misses on the page of a counterexample: a part that is not on the first
// screen, or a step that no click brings forth.
const isSeen = element => {
  const { left, top, width } = element.getBoundingClientRect();
  return element.contains(document.elementFromPoint(left + width / 2, top + 6));
};
const firsts = [".counterexample h1", ".verdict h2", ".lanes", ".step[aria-current]", ".disc"].flatMap(part => all(part).slice(0, 1));
expect(!one(".mistake") || one(".mistake[aria-current]"), "the page opens at a mistake");
const missed = firsts.filter(element => !isSeen(element));

for (const button of all(".fold button")) {
  expect(button.checkVisibility(), "a fold can be seen");
  if (button.ariaExpanded === "false") button.click();
}
missed.push(...all(".step, .arrows svg").filter(element => !element.checkVisibility()));
return missed.map(element => element.outerHTML.slice(0, 80));

// Counts the words on the first screen, without the title and the narration. Also returns the parts
// of the story that are not wholly on that screen.
let words = 0;
const walker = document.createTreeWalker(document.body, NodeFilter.SHOW_TEXT);
while (walker.nextNode()) {
  const text = walker.currentNode, range = document.createRange();
  range.selectNode(text);
  const { top, height } = range.getBoundingClientRect();
  const isCounted = height > 0 && top < innerHeight && !text.parentElement.closest("hgroup, .narration, .skip");
  if (isCounted) words += text.data.split(/\s+/).filter(word => /[\p{L}\p{N}]/u.test(word)).length;
}
const isCut = part => document.querySelector(part).getBoundingClientRect().bottom > innerHeight;
return { words, hidden: [".story hgroup", ".story .verdict", ".story .table"].filter(isCut) };

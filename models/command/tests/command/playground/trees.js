// Compares two trees that differ in their third leaf.
const marked = (node, note) =>
  all(`#state-${node[1]} .state_view b`)
    .filter(tile => tile.lastChild.textContent === note)
    .map(tile => tile.firstChild.textContent)
    .join(" ");

expect(marked("n1", "") === "h(abxd) h(ab) h(xd) a b x d", "each node has a whole tree");
await tell("n0", "Call Compare");
await playFast();
await until("the comparison ends", () => replies().join().includes("leaves=[2]"));
expect(marked("n0", "differs") === "h(abcd) h(cd) c", "the path to the leaf is marked");
expect(marked("n0", "") === "a b", "nothing below an equal digest is compared");

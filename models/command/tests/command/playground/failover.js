// Lets Raft run, and replaces its leader.
const nodes = ["n0", "n1", "n2"];
const leader = () => nodes.find(node => caption(node).startsWith("leader"));

await playFast();
await until("a leader is elected", leader);
// The play is paused for the two faults, so that no election can come between them.
await click("#play", "Pause");
const first = leader();
await tell(first, "Crash");
expect(text(`#state-${first[1]} mark`) === "down", "the leader is down");

// The survivors need their link for a majority.
const [lower, higher] = nodes.filter(node => node !== first);
const link = `#link-${lower[1]}-${higher[1]}`;
await click(link);
await click("#play", "Play");
await until("the partition stops a message", () => text(".network .label").includes(`${lower}→${higher} RequestVote is lost`));
expect(!leader(), "nobody is elected across the partition");
await click(link);
await until("another leader is elected", leader);

await tell(leader(), "Call");
await until("the call gets a reply", () => replies().length > 0);
await click("#play", "Pause");
expect(violated().length === 0, `nothing is violated: ${violated()}`);
await click(".tabs button", "History");
expect(text(".history .reply") !== "", "the history has the call");
const { bottom, right } = one(".run").getBoundingClientRect();
expect(bottom <= innerHeight && right <= innerWidth, "the run needs no scrolling");

const refusals = {
  "../other/": 404,
  ".run/0/99999": 404,
  ".run/?bug=off": 404,
  ".run/?from=99999": 422,
  ".step/": 404,
  ".step/?moves=0": 409,
  ".step/?moves=x0-9": 409,
  ".step/?moves=l": 409,
  ".step/?moves=0_x": 409,
  other: 404,
};
for (const [path, status] of Object.entries(refusals)) {
  expect((await fetch(path)).status === status, `${path} is refused`);
}

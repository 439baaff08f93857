// Lets Raft run, and replaces its leader.
const nodes = ["n0", "n1", "n2"];
const leader = () => nodes.find(node => caption(node).startsWith("leader"));

const speed = document.querySelector("#speed");
speed.value = speed.max;
await click("#play", "Play");
await until("a leader is elected", leader);
// The play is paused for the two faults, so that no election can come between them.
await click("#play", "Pause");
const first = leader();
await tell(first, "Crash");
expect(text(`#${first} mark`) === "down", "the leader is down");

// The survivors need their link for a majority.
const [one, other] = nodes.filter(node => node !== first);
const link = `#link-${one[1]}-${other[1]}`;
await click(link);
await click("#play", "Play");
await until("the partition stops a message", () => text("#sentence").includes("the link is cut"));
expect(!leader(), "nobody is elected across the partition");
await click(link);
await until("another leader is elected", leader);

await tell(leader(), "Call");
await until("the call gets a reply", () => text("#log .reply").includes("Reply"));
await click("#play", "Pause");
expect(violated().length === 0, `nothing is violated: ${violated()}`);
const page = document.documentElement;
expect(
  page.scrollHeight <= innerHeight && page.scrollWidth <= innerWidth,
  "the page needs no scrolling",
);

const refusals = {
  "start/999": 404,
  "start/1": 404,
  "start/x": 404,
  "step/0/99999/0/0": 404,
  "step/0/0/0/0": 409,
  "save/0/-1": 404,
  other: 404,
};
for (const [path, status] of Object.entries(refusals)) {
  expect((await fetch(`/play/${path}`)).status === status, `${path} is refused`);
}

// Lets two proposers of Paxos preempt each other (§2.4 of "Paxos Made Simple"), until one is left
// in peace. Returns the saved path.

// The acceptor n1 promises, which gives the proposer a majority. Its Accept is then in flight.
async function prepare(proposer) {
  await deliver("Prepare", proposer, "n1");
  await deliver("Promise", "n1", proposer);
}

await tell("n0", "Call Propose(C)");
await prepare("n0");
await tell("n2", "Call Propose(E)");
let [ahead, behind] = ["n2", "n0"];
for (let round = 0; round < 4; round += 1) {
  await prepare(ahead);
  await deliver("Accept", behind, "n1");
  expect(all("#state-1 .state_view :is(b, i)").length === 0, `n1 accepts nothing: ${text("#state-1 .state_view")}`);
  // The proposer that was preempted hears of the higher number, and tries again above it.
  await deliver("Prepare", ahead, behind);
  await tell(behind, "Fire Retry");
  [ahead, behind] = [behind, ahead];
}
expect(replies().length === 0, `no value is chosen during the duel: ${replies()}`);

await playFast();
await until("both calls get a reply", () => replies().length === 2);
await click("#play", "Pause");
const values = new Set(replies().map(reply => reply.match(/\((.)\)/)[1]));
expect(values.size === 1 && violated().length === 0, `one value is chosen: ${replies()}`);
return save();

// Asks a follower of Raft, and then the leader.
await tell("n0", "Fire Election");
await deliver("RequestVote", "n0", "n1");
await deliver("RequestVoteResult", "n1", "n0");
await tell("n1", "Call");
expect(/Refused.*; ask n0$/.test(text(".bubble")), `the refusal names the leader: ${text(".bubble")}`);
await tell("n0", "Call");
await playFast();
await until("the leader answers", () => one(".bubble .reply"));
const steps = explorer.viewer.frames.length;
await until("the run goes on", () => explorer.viewer.frames.length > steps + 5);
expect(text(".bubble .reply").includes("(step "), `and the reply stays: ${text(".bubble")}`);

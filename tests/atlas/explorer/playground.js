// Plays with Raft, and returns the saved run.
for (const step of ["n0's timer", "n1 receives from n0: RequestVote", "n0 receives from n1: Vote"]) await take(step);
expect(text(".pictures em").startsWith("leader"), "a leader is elected");
for (const step of ["n0 crashes", "the network is cut: n1 and n2", "n1's timer"]) await take(step);
expect(text(".pictures h3").includes("down"), "it has crashed");
expect(!text("#choices").includes("n2 receives from n1"), "the link is cut");
expect(violated().length === 0, "no property is violated");
expect((await fetch("/.drawing/0/9999")).status === 404, "an unknown path is refused");
return (await fetch(document.querySelector("#save").href)).text();

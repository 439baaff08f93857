// Plays Figure 8 of the Raft paper with three servers, first with the seeded bug and then without.
// Returns both saved paths.

async function elect(node, timeouts, term) {
  for (let count = 0; count < timeouts; count += 1) await tell(node, "Fire Election");
  await deliver("RequestVote", node, "n2");
  await deliver("RequestVoteResult", "n2", node);
  expect(
    caption(node).startsWith(`leader, term ${term}`),
    `${node} leads term ${term}: ${caption(node)}`,
  );
}

// n2 refuses the leader's heartbeat, and then takes its entry.
async function replicate(leader) {
  for (let round = 0; round < 2; round += 1) {
    await deliver("AppendEntries", leader, "n2");
    await deliver("AppendEntriesResult", "n2", leader);
  }
}

// Parts (a) to (c): two leaders each append an entry alone, and the first copies its own later.
async function copyOldEntry() {
  await elect("n0", 1, 1);
  await deliver("RequestVote", "n0", "n1");
  await tell("n0", "Call Set(x");
  await tell("n0", "Crash");
  await elect("n1", 1, 2);
  await tell("n1", "Call Set(y");
  await tell("n1", "Crash");
  await tell("n0", "Restart");
  await elect("n0", 2, 3);
  await replicate("n0");
  expect(log("n2") === "t1", `a majority holds the entry of term 1: ${log("n2")}`);
  const early = one("#bug").checked ? "each step refines the specification" : "";
  expect(violated().join() === early, `no harm is done yet: ${violated()}`);
}

// Part (d): the second leader returns, and replaces that entry.
async function overwrite() {
  await tell("n1", "Restart");
  await elect("n1", 2, 4);
  await replicate("n1");
  expect(log("n2") === "t2", `the entry is overwritten: ${log("n2")}`);
}

async function startOver() {
  Object.assign(one("#cursor"), { value: 0 }).dispatchEvent(new Event("input"));
  await settled();
}

await startOver();
await copyOldEntry();
expect(log("n0") === "[t1]", `the bug commits the entry: ${log("n0")}`);
await overwrite();
expect(text(".violation h2").includes("State Machine Safety"), `it is announced: ${text(".verdict")}`);
const withBug = await save();

await click("#back");
expect(!violated().includes("State Machine Safety"), "the step before is safe");
await click("#forward");
await click("#bug");
expect(
  log("n2") === "t2" && violated().length === 0,
  `the steps are kept without the bug: ${text("#notice")}`,
);

await startOver();
await copyOldEntry();
expect(log("n0") === "t1", `the correct leader does not commit the entry: ${log("n0")}`);
await overwrite();
expect(violated().length === 0 && !one(".violation"), `nothing is violated: ${violated()}`);
return { with_bug: withBug, without_bug: await save() };

// Watches Figure 8 of the Raft paper by "Show me", takes over, and switches the bug off.
// Returns the saved paths with and without the bug.
const bug = "figure-8-counted";
const hasEnded = () => text("#ending") !== "";

const speed = document.querySelector("#speed");
speed.value = speed.max;
await click(`[aria-label="Show me ${bug}"]`);
const count = all(".member").length;
expect(text("#title").startsWith("Committed, and then lost"), `it has a title: ${text("#title")}`);
await until("the show ends", hasEnded);
await settled();
expect(text("#play") === "Play", "the show pauses at its end");
expect(
  text("#violation").includes("State Machine Safety") && text("#ending").includes("is violated"),
  `the violation is announced: ${text("#violation")}`,
);
const withBug = await save();

// The mistake is marked at its step, with the narration's remark.
while (!text("#told .remark").includes("counts two copies")) await click("#undo");
expect(text("#told .mistake").includes("The bug acts here"), `it is marked: ${text("#told")}`);
expect(all("#n0[data-verdict=mistake]").length === 1, "the leader is marked");
expect(log("n0") === "[t1]", `the bug commits the entry: ${log("n0")}`);

// Any move takes over, and to undo it returns to the show.
await tell("n2", "Crash");
expect(document.querySelector("#counterexample").hidden, "the viewer has taken over");
await click("#undo");
expect(text("#told .mistake") !== "", "the show is back");

await click("[role=switch]", bug);
expect(all(".member").length === count, "the cluster stays");
expect(text("#told .correction") !== "", `the correct code refuses: ${text("#told")}`);
expect(log("n0") === "t1", `the correct leader does not commit the entry: ${log("n0")}`);
await click("#skip");
expect(hasEnded() && violated().length === 0, `nothing is violated: ${violated()}`);
return { with_bug: withBug, without_bug: await save() };

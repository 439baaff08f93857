// Plays the counterexample of Figure 8 of the Raft paper, takes over, and switches the bug off.
// Returns the saved runs with and without the bug.
expect(text("#place") === "After step 7", `the page opens at the mistake: ${text("#place")}`);
expect(all("#n0[data-acts=wrongly]").length === 1, "the leader is marked");
expect(log("n0") === "[t1]", `the bug commits the entry: ${log("n0")}`);
expect(text("figure.bug").includes("commit_whatever_a_majority_holds"), "the bug's code is shown");
const rule = all("figure.correct span").find(line => line.textContent.includes("let is_of_this_term"));
const { left, top } = rule.getBoundingClientRect();
expect(document.elementFromPoint(left + 60, top + 4) === rule, "and beside it the missing rule");

await playFast();
await until("the play pauses at the end", () => text("#play") === "Play");
await settled();
expect(violated().includes("State Machine Safety"), `the last state is unsafe: ${violated()}`);
const withBug = await save();

// Both leaders forget what they have applied, which does not undo the violation.
await tell("n0", "Crash");
await tell("n1", "Crash");
expect(text(".violation h2") !== "", `the violation stays: ${text(".verdict")}`);

// Any move takes over, and the numbers go on.
await click("#step-7");
await tell("n2", "Crash");
expect(text("#place") === "After step 8" && text("#step-8 .label") === "n2 crashes", "it takes over");
expect(text("#step-7 .note").includes("counts two copies") && !one("#step-9"), "the past stays");
expect(text("#n2 small") === "down" && one("#original"), "and a link leads back");

await click("#step-3");
await click("#bug");
expect(!one("#bug").checked && !one(".mistake") && text("#step-8 .label") === "n2 crashes", "the move stays");
await click("#step-7");
expect(text("#step-7 .note").includes("the correct code"), `it differs: ${text("#step-7")}`);
expect(log("n0") === "t1", `the correct leader does not commit the entry: ${log("n0")}`);
return { with_bug: withBug, without_bug: await save() };

// Reads the failing schedule of a liveness property.
const ids = all(".step > a").map(link => link.textContent);
expect(ids[0] === "r1" && ids.length < 40, "few steps are drawn");
expect(Number(ids.at(-1).slice(1)) > 100, "but they reach the end");
expect(text(".omitted").includes("timer Resend"), "the others are summed up");
expect(one(".step.mistake[aria-current]"), "the page opens at the mistake");
expect(text(".verdict").includes("Requests are executed"), "the verdict names the goal");
expect(text(".verdict").includes("has not answered"), "and the call that waits");
expect(text(".step.mistake").includes("Suspect"), "the bug's step is not folded");

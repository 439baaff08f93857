// Lets a cluster of three settle, cuts n2 off, and heals the links again.
const status = node => all(`#state-${node[1]} .state_view p :is(b, i)`)[0].firstChild.textContent;
const statuses = () => ["n0", "n1", "n2"].map(status).join();

await playFast();
await until("a heartbeat flies", () => text(".message").includes("Heartbeat"));
await until("all serve", () => statuses() === "whole,whole,whole");
const links = ["#link-0-2", "#link-1-2"];
for (const link of links) await click(link);
await until("the majority takes over", () => statuses() === "took-over,took-over,aside");
await click("#play", "Pause");
await tell("n2", "Call MayServe");
expect(text(".bubble").includes("Refuse"), "the minority refuses to serve");
await click("#n0");
expect(!text("#menu button").includes("Fire"), "no timer can be fired before its time");
dispatchEvent(new KeyboardEvent("keydown", { key: "Escape" }));

for (const link of links) await click(link);
await click("#play", "Play");
await until("all serve again", () => statuses() === "whole,whole,whole");
await click("#play", "Pause");
expect(violated().length === 0, `nothing is violated: ${violated()}`);
return save();

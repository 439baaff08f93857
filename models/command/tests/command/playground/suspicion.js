// Crashes one of three nodes, which the others then suspect.
const suspects = (node, peer) => text(`#state-${node[1]} .state_view p`).includes(`suspects${peer}`);

await playFast();
await until("a heartbeat flies", () => text(".message").includes("Heartbeat"));
await click("#play", "Pause");
await tell("n2", "Crash");
await click("#play", "Play");
await until("both suspect n2", () => suspects("n0", "n2") && suspects("n1", "n2"));

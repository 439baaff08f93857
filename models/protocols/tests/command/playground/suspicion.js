// Crashes one of three nodes, which the others then suspect.
const suspects = (node, peer) => text(`#${node} .state_view p`).includes(`suspects${peer}`);

const speed = document.querySelector("#speed");
speed.value = speed.max;
await click("#play", "Play");
await until("a heartbeat flies", () => text(".message").includes("Heartbeat"));
await click("#play", "Pause");
await tell("n2", "Crash");
await click("#play", "Play");
await until("both suspect n2", () => suspects("n0", "n2") && suspects("n1", "n2"));

// Cuts a replica off during a write at QUORUM, and then reads at two levels.
async function call(node, kind, level) {
  const replies = all("#log .reply").length;
  await click(`#${node} .disc`);
  const isWanted = ({ textContent }) =>
    textContent.startsWith(`Call ${kind}`) && textContent.includes(`level: ${level}`);
  await click("#menu button", all("#menu button").find(isWanted).textContent);
  await until(`${kind} at ${level} returns`, () => all("#log .reply").length > replies);
  return all("#log .reply")[0].textContent;
}

const speed = document.querySelector("#speed");
speed.value = speed.max;
await click("#play", "Play");
await click("#link-0-2");
await click("#link-1-2");
await call("n0", "Write", "Quorum");
expect((await call("n2", "Read", "One")).includes("values: []"), "a read at ONE is stale");
await click("#link-1-2");
expect((await call("n2", "Read", "Quorum")).includes('values: ["'), "one at QUORUM is fresh");
expect(violated().length === 0, `neither violates a property: ${violated()}`);

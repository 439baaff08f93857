// Cuts a replica off during a write at QUORUM, and then reads at two levels.
async function call(node, kind, level) {
  const count = replies().length;
  await click(`#${node}`);
  const isWanted = ({ textContent }) =>
    textContent.startsWith(`Call ${kind}`) && textContent.includes(`level=${level}`);
  await click("#menu button", all("#menu button").find(isWanted).textContent);
  await until(`${kind} at ${level} returns`, () => replies().length > count);
  return replies().at(-1);
}

await playFast();
await click("#link-0-2");
await click("#link-1-2");
await call("n0", "Write", "Quorum");
expect((await call("n2", "Read", "One")).includes("values=[]"), "a read at ONE is stale");
await click("#link-1-2");
expect(/values=\[\w/.test(await call("n2", "Read", "Quorum")), "one at QUORUM is fresh");
expect(violated().length === 0, `neither violates a property: ${violated()}`);

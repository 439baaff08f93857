// Takes the steps of a counterexample of PBFT in another order.
const property = "prepared certificates are unique", opened = location.hash;
const steps = texts(".path-list li").slice(1);
expect(violated().includes(property), "the counterexample violates its property");
expect(text(".lanes .byzantine").startsWith("n0"), "the Byzantine node is marked");
await click(".path-list a", "Init");
expect(violated().length === 0, "the first state violates nothing");
for (const at of [1, 0, 3]) await take(steps[at]);
expect(!violated().includes(property), "nor does the state before the last step");
await take(steps[2]);
expect(location.hash !== opened && violated().includes(property), "another order violates it");
expect(text("#facts").includes(`"${property}" is violated`), "and the drawing says so");
expect(!document.body.innerText.includes("Safety holds"), "nothing claims the opposite");

// Takes the steps of a counterexample of PBFT in another order.
const property = "prepared certificates are unique", opened = location.hash;
await listSteps();
const steps = all(".path-list a").slice(1).map(link => link.textContent.replace(/^\d+\. /, ""));
expect(violated().includes(property), "the counterexample violates its property");
expect(all(".lanes b")[0].textContent === "n0 Byzantine replica", "the Byzantine node is marked");
await click(".path-list a", "The start");
expect(violated().length === 0, "the first state violates nothing");
for (const at of [1, 0, 3]) await take(steps[at]);
expect(!violated().includes(property), "nor does the state before the last step");
await take(steps[2]);
expect(location.hash !== opened && violated().includes(property), "another order violates it");
expect(text(".violation").toLowerCase().includes(property), "and the drawing says so");
expect(!document.body.innerText.includes("Safety holds"), "nothing claims the opposite");

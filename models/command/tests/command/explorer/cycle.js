// Reads a counterexample to an `eventually` property.
expect(text(".diagram .phase").includes("A cycle.") && violated().length > 0, "a cycle is drawn");
expect(all(".main-flex-left")[0].textContent.includes("Counterexample found"), "and is a discovery");

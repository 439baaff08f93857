// Reads a counterexample to an `eventually` property.
expect(text(".phase").includes("A cycle.") && violated().length > 0, "a cycle is drawn");
expect(text(".main-flex-left").includes("Counterexample found"), "and is a discovery");

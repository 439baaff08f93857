// Returns the blank parts of the page, and whether it shows the violation of `property`.
const parts = ["#models", ".counterexample h1", ".violation p", ".lanes", ".nodes h3", ".disc", "#properties", "#choices"];
const blank = parts.filter(part => !text(part).trim());
const states = all(".panes .state").filter(state => state.textContent.trim());
if (states.length === 0) blank.push("every state");
if (all(".step").some(step => !step.querySelector(".label").textContent.trim())) blank.push("a step");
expect(text("#notice") === "", text("#notice"));
// The page opens at the cause, and the property is violated at the end.
if (one(".step")) await click(".diagram li.step:nth-last-child(1 of .step)");
expect(scrollY === 0, "the page opens at the drawing");
const isNamed = text(".violation h2").toLowerCase().includes(property.toLowerCase());
return { blank, shown: violated().includes(property) && isNamed };

// Returns the blank parts of the page, and whether it shows the violation of `property`.
const parts = ["#title", ".counterexample h1", ".violation p", ".lanes", ".state_views h3", "#properties", "#choices"];
const blank = parts.filter(part => !text(part).trim());
const states = all(".panel .state").filter(state => state.textContent.trim());
if (states.length === 0) blank.push("every state");
if (all(".step").some(step => !step.querySelector(".label").textContent.trim())) blank.push("a step");
expect(scrollY === 0, "the page opens at the drawing");
const isNamed = text(".violation h2").toLowerCase().includes(property.toLowerCase());
return { blank, shown: violated().includes(property) && isNamed };

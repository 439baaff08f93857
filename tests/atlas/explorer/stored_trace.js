// Returns the blank parts of the page, and whether it shows the violation of `property`.
const parts = ["#title", "#facts", ".lanes", ".verdict", ".node h3", "#properties", "#choices", ".path-list"];
const blank = parts.filter(part => !text(part).trim());
const states = all(".node .state").filter(it => it.textContent.trim());
if (states.length === 0) blank.push("every state");
if (all(".step").some(step => !step.querySelector(".label").innerText.trim())) blank.push("a step");
if (all("#drawing .picture").some(it => it.textContent.includes("picture panics"))) blank.push("a picture");
return { blank, shown: violated().includes(property) && text(".violation").includes(property) };

// Steps through Raft's Figure 8.
const logs = () => all(".logs tr").slice(1).map(row => one("[data-c]", row)?.firstChild.data ?? "-").join() || "none";
expect(one("#models").selectedOptions[0].text.startsWith("raft/figure-8-counted"), "the model is named");
expect(scrollY === 0 && text(".counterexample h1").startsWith("Figure 8"), "the page opens at the drawing");
expect(texts(".header a").join() === "Stateright Explorer,Save", "no link seems to be quorate's, and leads to stateright");
expect(all(".violation").length === 1 && text(".main-flex .violated") === "", "which has one verdict");
expect(text(".step.mistake").includes("u = term(n)"), "and the rule that is broken");
expect(text(".diagram .phase").startsWith("The prefix.") && all(".step > a")[0].textContent === "p1", "the prefix is marked");
expect(text("#place") === "After step 9" && logs() === "x=A,x=B,x=A", "the logs are drawn at the mistake");
expect(/^\S+\.rs:\d+$/.test(texts(".step cite")[0]), "a step names its line");
expect(text(".state") === "" && text(".details") === "", "fields and effects are behind a click");
expect(all(".arrows .sent").length === 14 && all(".arrows .lost").length > 0, "each message has an arrow");

await click(".tabs button", "Details");
expect(texts(".node.acts p").some(line => /^commit\s+0\s*1$/.test(line)), "the changed field is marked");
expect(text("#effects .deviation").includes("commit = 0 instead of 1"), "the bug is explained");
await click("#step-11");
expect(text("#place") === "After step 11", "a click selects a step");
expect(text("#effects .input").includes("Vote { term: t4 }"), "and so is each step");

await listSteps();
expect(text(".path-list .is-selected-state").startsWith("11. "), "there is one numbering");
const offered = await (await fetch(`.states/${explorer.run.path}`)).json();
const useful = offered.filter(step => step.state);
expect(all("#choices a").length === useful.length && useful.length < offered.length, "idle steps are left out");
expect(/^n0 \(\d\)\|n2 \(\d\)$/.test(text("#choices summary")), "the choices are grouped by node");

await click("#step-p4");
expect(logs() === "x=A,-,-" && text("#place") === "After step p4", "a step of the prefix can be shown");
await click("#step-7");
expect(text(".main-flex-left h2").startsWith("Properties after step 7"), "stateright follows a click");
expect(!all("#properties .violated").some(item => item.textContent === "Leader Completeness"), "and so do the properties");
await click(".path-list a", "10. n2 receives from n1");
expect(text("#place") === "After step 10", "the drawing follows stateright");

// Steps through Raft's Figure 8.
const logs = () => all(".pictures .picture").map(it => it.querySelector("[data-c]")?.firstChild.data ?? "-").join();
expect(text("#title").startsWith("raft/figure-8-counted: "), "the world is named");
expect(text(".phase").startsWith("The prefix.") && texts(".step > a")[0] === "p1", "the prefix is marked");
expect(logs() === "x=A,x=B,x=A", "the logs are drawn");
expect(new Set(all(".pictures [data-c]").map(it => it.dataset.c)).size === 2, "with a colour for each term");
expect(texts(".node.acts p").some(it => /^commit\s+0\s*1$/.test(it)), "the changed field is marked");
expect(text("#step-11 .deviation").includes("commit = 0 instead of 1"), "the bug is marked");
expect(text("#step-11 .refusal").includes("u = term(n)"), "with the guard that it breaks");
expect(text("#step-10 .actions").includes("win"), "a step names its actions");

const entries = all(".path-list li").filter(it => it.checkVisibility());
const number = document.querySelector(".path-list").start + entries.length - 1;
expect(number === 11 && entries.at(-1).querySelector(".is-selected-state"), "there is one numbering");
const offered = await (await fetch(`/.states${app.selectedStep().path}`)).json();
const useful = offered.filter(it => it.state);
expect(all("#choices a").length === useful.length && useful.length < offered.length, "idle steps are left out");
expect(text("#choices summary") === "n0 (3)|n2 (1)", "the choices are grouped by node");

await click("#step-p4");
expect(logs() === "x=A,-,-" && text("#place") === "After step p4", "a step of the prefix can be shown");
await click("#step-7");
expect(text(".main-flex-left h2").startsWith("Properties after step 7"), "stateright follows a click");
expect(!violated().includes("Leader Completeness"), "and so do the properties");
await click(".path-list a", "n2 receives from n1");
expect(text("#place") === "After step 9", "the drawing follows stateright");

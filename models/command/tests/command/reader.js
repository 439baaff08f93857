// Uses the pages of the gallery in the frames as a reader does. See browser.rs.
const pages = Array.from(frames, frame => frame.document), [trace, start] = pages;
const texts = (page, selector) => [...page.querySelectorAll(selector)].filter(one => one.checkVisibility()).map(one => one.innerText).join("|");
const press = (page, key) => page.body.dispatchEvent(new KeyboardEvent("keydown", { key, bubbles: true }));
const holders = () => texts(trace, ".panes .node").split("|").map(node => node.match(/value: "(.)"/)?.[1] ?? "-").join("");

expect(texts(trace, "figure.bug").includes("counts-older-terms") && !texts(trace, "figure").includes("half-elects"), "the code is this bug's");
trace.querySelector(".tabs [value=details]").click();
press(trace, "ArrowRight");
expect(texts(trace, "#place") === "After step 10", "a key steps on from the mistake");
while (trace.location.hash !== "#step-10") await new Promise(resolve => setTimeout(resolve, 10));
trace.querySelector("#step-8").click();
expect(holders() === "ABA", "after a click on step 8, A is on a majority");
expect(/^c0#1 Put[^|]*@t1$/.test(texts(trace, ".node.acts ins")), "the new entry is marked, and nothing else");
press(trace, "ArrowLeft");
expect(holders() === "AB-", "a step back takes it away");
trace.querySelector("#forward").click();
expect(texts(trace, "#said").startsWith("n0→n2 AppendEntries"), "a step is announced");
expect(!texts(trace, ".node").includes("snapshot"), "constant fields are hidden");
trace.querySelector("#all").click();
expect(texts(trace, ".node").includes("snapshot"), "until they are asked for");

const search = words => {
  Object.assign(start.querySelector("#query"), { value: words }).dispatchEvent(new Event("input"));
  return [...start.querySelectorAll("#results a")].map(link => link.getAttribute("href"));
};
expect(search("Figure 8")[0] === "raft/figure-8-counted.html", "Figure 8 is found");
expect(search("stale read").slice(0, 5).includes("raft/reads-unconfirmed.html"), "a symptom is found");
expect(search("hashicorp/raft 695").join() === "raft/never-steps-down.html", "a real bug is found");
expect(search("hashicorp/raft 69").length === 0, "and no other number");
for (const [form, other] of [["linearizability", "linearizable"], ["partitioned", "partitions"], ["election", "elected"]]) {
  expect(search(form).length > 0 && search(form).length === search(other).length, `${form} is found as ${other} is`);
}
for (const [words, protocol] of [["2pc", "two_phase_commit"], ["ABD", "quorum_register"], ["VR protocol", "vsr"], ["Dynamo", "database"]]) {
  expect(search(words).some(link => link.startsWith(`${protocol}/`)), `${words} leads to ${protocol}`);
}

for (const page of pages) {
  page.querySelectorAll(".step").forEach(() => press(page, "ArrowRight"));
  const { scrollWidth, clientWidth } = page.documentElement, diagram = page.querySelector(".diagram")?.getBoundingClientRect();
  expect(page.querySelector("h1") && scrollWidth <= clientWidth, `${page.title} fits a phone`);
  for (const label of page.querySelectorAll(".step:not(.folded) > div:not([hidden]) > p")) {
    const { left, right } = label.getBoundingClientRect();
    expect(diagram.left <= left && right <= diagram.right && label.scrollWidth <= label.clientWidth + 1, `${label.innerText} is whole`);
  }
}

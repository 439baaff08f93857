// Steps through a drawing. `onMove(id)` is called when the reader selects a step; the id is null for
// the state before the first step. Returns `show(id)`, which selects a step, and `reveal()`, which
// scrolls to it.
function stepper(run, onMove) {
  "use strict";
  const one = (selector, within = run) => within.querySelector(selector);
  const all = (selector, within = run) => [...within.querySelectorAll(selector)];
  const steps = all(".step"), nodes = all(".node"), frames = all(".pictures > div");
  const firstStates = all(".node .state"), firstPictures = all(".pictures .picture");
  run.classList.add("js");
  // A field that never changes has its value only in the first states, which keeps the page small.
  const constants = all(".node p.q");
  for (const field of all(".step p.q").filter(field => field.childNodes.length === 1)) {
    field.replaceWith(constants.find(it => it.firstChild.isEqualNode(field.firstChild)).cloneNode(true));
  }
  let at = -1;
  const id = step => step?.id.slice("step-".length) ?? null;

  function select(place) {
    at = Math.max(-1, Math.min(place, steps.length - 1));
    const step = steps[at], states = [...firstStates], pictures = [...firstPictures];
    let history = "";
    for (const earlier of steps.slice(0, at + 1)) {
      for (const state of all(":scope > .state", earlier)) states[state.dataset.node] = state;
      for (const picture of all(":scope > .picture", earlier)) pictures[picture.dataset.node] = picture;
      history = one(".history", earlier)?.textContent ?? history;
    }
    for (const other of steps) other.ariaCurrent = other === step ? "step" : null;
    states.forEach((state, node) => {
      for (const box of [nodes[node], frames[node]].filter(Boolean)) {
        box.classList.toggle("acts", state.parentNode === step);
        one("h3 small", box).textContent = state.dataset.status ?? "";
      }
      one(".state", nodes[node]).replaceWith(state.cloneNode(true));
      if (frames[node]) one(".picture", frames[node]).replaceWith(pictures[node].cloneNode(true));
    });
    one("#place").textContent = step ? `After step ${id(step)}` : "At the start";
    one("#said").textContent = step ? all(".label, .event, summary, .note", step).map(part => part.textContent).join(". ") : "";
    // The steps of a schedule do not carry the history.
    one("#history").textContent = id(step)?.startsWith("r") ? "" : history;
    one("#back").ariaDisabled = at < 0;
    one("#forward").ariaDisabled = at === steps.length - 1;
    const acts = one(".node.acts"), list = one(".nodes");
    if (acts) list.scrollTop = Math.min(acts.offsetTop, acts.offsetTop + acts.offsetHeight - list.clientHeight);
  }
  function reveal() {
    if (at === steps.length - 1) one(".verdict").scrollIntoView({ block: "nearest" });
    steps[at]?.scrollIntoView({ block: "nearest" });
  }
  function move(place) {
    select(place);
    onMove(id(steps[at]));
    reveal();
  }
  one("#back").onclick = () => move(at - 1);
  one("#forward").onclick = () => move(at + 1);
  steps.forEach((step, place) => step.onclick = event => {
    if (event.target.matches("a")) event.preventDefault();
    if (getSelection().isCollapsed) move(place);
  });
  // An assignment, so that the drawing which replaces this one also takes over the keys.
  window.onkeydown = event => {
    const by = { ArrowLeft: -1, ArrowRight: 1 }[event.key];
    if (!by || event.altKey || event.ctrlKey || event.metaKey || event.shiftKey) return;
    event.preventDefault();
    move(at + by);
  };
  select(-1);
  return { ids: steps.map(id), show: wanted => select(steps.findIndex(step => id(step) === wanted)), reveal };
}

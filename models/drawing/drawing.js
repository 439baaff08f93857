// Steps through the sequence diagram `run`. `onMove(id)` is called when the reader selects a step, there
// or in the `story`; the id is null for the state before the first step. Returns `show(id)`, which
// selects a step, and `reveal()`, which scrolls to it.
function stepper(story, run, onMove) {
  "use strict";
  const one = (selector, within = run) => within.querySelector(selector);
  const all = (selector, within = run) => [...within.querySelectorAll(selector)];
  const steps = all(".step"), nodes = all(".panel .node"), frames = all(".pictures > div");
  const firstStates = all(".node .state"), firstPictures = all(".pictures .picture");
  run.classList.add("js");
  // The page has only the fields that a step changes, which keeps it small. This adds the others.
  const latest = new Map();
  for (const state of [...firstStates, ...all(".step .state")]) {
    for (let part of [...state.children]) {
      const key = `${state.dataset.node} ${part.firstChild.textContent}`;
      if (part.matches(".changes")) {
        const whole = latest.get(key).cloneNode(true);
        for (const gone of all("del", whole)) gone.remove();
        for (const added of all("ins", whole)) added.replaceWith(...added.childNodes);
        for (const field of all("p", part)) all("p", whole).find(it => it.firstChild.isEqualNode(field.firstChild))?.replaceWith(field);
        part.replaceWith(whole);
        part = whole;
      }
      latest.set(key, part);
    }
  }
  let at = -1;
  const id = step => step?.id.slice("step-".length) ?? null;

  function select(place) {
    at = Math.max(-1, Math.min(place, steps.length - 1));
    const step = steps[at], states = [...firstStates], pictures = [...firstPictures];
    let history = "";
    for (const earlier of steps.slice(0, at + 1)) {
      for (const state of all(".state", earlier)) states[state.dataset.node] = state;
      for (const picture of all(".picture", earlier)) pictures[picture.dataset.node] = picture;
      history = one(".history", earlier)?.textContent ?? history;
    }
    for (const other of steps) other.ariaCurrent = other === step ? "step" : null;
    states.forEach((state, node) => {
      for (const box of [nodes[node], frames[node]]) {
        box.classList.toggle("acts", state.closest(".step") === step);
        one("h3 em", box).textContent = state.dataset.status ?? "";
      }
      one(".state", nodes[node]).replaceWith(state.cloneNode(true));
      one(".picture", frames[node]).replaceWith(pictures[node].cloneNode(true));
    });
    one("#effects .details").replaceChildren(...(step ? all(".details > *", step) : []).map(line => line.cloneNode(true)));
    one("#place").textContent = step ? `After step ${id(step)}` : "At the start";
    one("#said").textContent = step ? all(".label, .event, .note", step).map(part => part.textContent).join(". ") : "";
    // The steps of a schedule do not carry the history.
    one("#history").textContent = id(step)?.startsWith("r") ? "" : history;
    one("#back").ariaDisabled = at < 0;
    one("#forward").ariaDisabled = at === steps.length - 1;
  }
  const reveal = () => (steps[at] ?? run).scrollIntoView({ block: "nearest" });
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
  // The page around the drawing may keep something else than a step in its address.
  for (const link of all("a", story)) link.onclick = event => {
    event.preventDefault();
    run.scrollIntoView();
    const place = steps.findIndex(step => `#${step.id}` === link.getAttribute("href"));
    if (place >= 0) move(place);
  };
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

// Steps through the sequence diagram `run`, closes its folds, and selects its first mistake.
// `onMove(id)` is called when the reader selects a step; the id is null for the state before the
// first step. Returns the `ids` of the steps, `show(id)`, which selects one, and `reveal()`, which
// scrolls to the selected one.
function stepper(run, onMove) {
  "use strict";
  const one = (selector, within = run) => within.querySelector(selector);
  const all = (selector, within = run) => [...within.querySelectorAll(selector)];
  const steps = all(".step"), nodes = all(".panel .node"), frames = all(".state_views > div");
  const firstStates = all(".node .state"), firstStateViews = all(".state_views .state_view");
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
        for (const field of all("p", part)) all("p", whole).find(old => old.firstChild.isEqualNode(field.firstChild))?.replaceWith(field);
        part.replaceWith(whole);
        part = whole;
      }
      latest.set(key, part);
    }
  }

  // A closed fold takes the place of its steps, so the arrows from and to those move to its row.
  const rowOf = item => Number(item.style.getPropertyValue("--row"));
  const folds = all(".fold").map(line => {
    const button = one("button", line), row = rowOf(line);
    return { button, row, last: row + Number(button.dataset.steps) };
  });
  const closedAround = row => folds.find(group => group.button.ariaExpanded === "false" && group.row < row && row <= group.last);
  const arrows = all(".arrows svg[class]").map(svg => ({ svg, rows: [svg.style.gridRowStart, svg.style.gridRowEnd].map(Number) }));
  function fold(chosen, isOpen) {
    for (const { button } of chosen) button.ariaExpanded = isOpen;
    for (const step of steps) step.classList.toggle("folded", Boolean(closedAround(rowOf(step))));
    for (const { svg, rows } of arrows) {
      const ends = rows.map(closedAround);
      svg.classList.toggle("folded", Boolean(ends[0]) && ends[0] === ends[1]);
      svg.style.gridRow = rows.map((row, end) => ends[end]?.row ?? row).join("/");
    }
  }
  for (const group of folds) group.button.onclick = () => fold([group], group.button.ariaExpanded === "false");
  fold(folds, false);

  let at = -1;
  const id = step => step?.id.slice("step-".length) ?? null;

  function select(place) {
    at = Math.max(-1, Math.min(place, steps.length - 1));
    const step = steps[at], states = [...firstStates], stateViews = [...firstStateViews];
    let history = "";
    for (const earlier of steps.slice(0, at + 1)) {
      for (const state of all(".state", earlier)) states[state.dataset.node] = state;
      for (const stateView of all(".state_view", earlier)) stateViews[stateView.dataset.node] = stateView;
      history = one(".history", earlier)?.textContent ?? history;
    }
    for (const other of steps) other.ariaCurrent = other === step ? "step" : null;
    states.forEach((state, node) => {
      for (const box of [nodes[node], frames[node]]) {
        box.classList.toggle("acts", state.closest(".step") === step);
        one("h3 em", box).textContent = state.dataset.status ?? "";
      }
      one(".state", nodes[node]).replaceWith(state.cloneNode(true));
      one(".state_view", frames[node]).replaceWith(stateViews[node].cloneNode(true));
    });
    one("#effects .details").replaceChildren(...(step ? all(".details > *", step) : []).map(line => line.cloneNode(true)));
    one("#place").textContent = step ? `After step ${id(step)}` : "At the start";
    one("#said").textContent = step ? all(".label, .change, .event, .charge, .note", step).map(part => part.textContent).join(". ") : "";
    // The steps of a schedule do not carry the history.
    one("#history").textContent = id(step)?.startsWith("r") ? "" : history;
    one("#back").ariaDisabled = at < 0;
    one("#forward").ariaDisabled = at === steps.length - 1;
  }
  // Only the diagram scrolls, and not the page around it.
  function scrollTo(step, isAmid) {
    const diagram = one(".diagram"), box = diagram.getBoundingClientRect(), { top, bottom } = step.getBoundingClientRect();
    const above = box.top + one(".lanes").offsetHeight - top, below = bottom - box.bottom;
    if (isAmid) diagram.scrollTop += Math.min(-above, below + box.height / 5);
    else diagram.scrollTop += above > 0 ? -above : Math.min(-above, Math.max(0, below));
  }
  function reveal() {
    if (at < 0) return one(".diagram").scrollTo(0, 0);
    const closed = closedAround(rowOf(steps[at]));
    if (closed) fold([closed], true);
    scrollTo(steps[at], false);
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
  const mistake = one(".step.mistake");
  select(steps.indexOf(mistake));
  if (mistake) scrollTo(mistake, true);
  return { ids: steps.map(id), show: wanted => select(steps.findIndex(step => id(step) === wanted)), reveal };
}

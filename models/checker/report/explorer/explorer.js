// Adds quorate's drawing, verdicts and choices to the page of stateright 0.31. That page keeps the
// path in `app.farthestStep`, and the state that is shown in `app.selectedStep`.
(() => {
  "use strict";
  const one = selector => document.querySelector(selector);
  const element = (tag, properties, ...children) => {
    const made = Object.assign(document.createElement(tag), properties);
    made.append(...children);
    return made;
  };
  const link = (href, text) => element("a", { href }, text);
  const folded = (summary, ...children) => element("details", {}, element("summary", {}, summary), ...children);
  const stepsOf = path => path.split("/").length - 2;

  // The left side: ours first, and then stateright's path and search.
  const left = one(".main-flex-left"), right = one(".main-flex-right");
  const [statusHeading, status, propertyControls, global, discoveries, pathHeading, pathList, choicesHeading, oldChoices] = left.children;
  const propertiesHeading = element("h2"), properties = element("div", { id: "properties" }), choices = element("div", { id: "choices" });
  // The check boxes would show stateright's guesses for each state, and our verdicts replace those.
  for (const replaced of [propertyControls, global, oldChoices]) replaced.remove();
  left.prepend(propertiesHeading, properties, choicesHeading, choices, pathHeading, pathList);
  left.append(statusHeading, status, discoveries);
  // The list begins with two entries before the first step. The style sheet hides the first.
  pathList.start = 0;

  // The right side: the drawing, and then stateright's text of the state.
  const title = element("h2", { id: "title" }), facts = element("p", { id: "facts" }), canvas = element("div", { id: "drawing" });
  const stateHeading = right.querySelector("h2");
  one(".header").append(title);
  right.prepend(facts, canvas);
  app.status.subscribe(({ model }) => title.textContent = document.title = model);
  title.textContent = app.status().model;

  // Asks the proxy about a path. An answer that a later question has overtaken is dropped.
  const latest = {};
  async function ask(question, path, box, show) {
    if (latest[question] === path) return;
    latest[question] = path;
    box.ariaBusy = true;
    try {
      const response = await fetch(`/.${question}${path}`);
      if (!response.ok) throw new Error(await response.text());
      const answer = await response.json();
      if (latest[question] !== path) return;
      show(answer);
    } catch (error) {
      box.replaceChildren(element("p", { className: "violated" }, error.message));
    }
    box.ariaBusy = false;
  }

  function showProperties(verdicts) {
    const list = verdict => element("ul", {}, ...verdicts.filter(it => it.verdict === verdict).map(it => element("li", { className: verdict }, it.name)));
    const others = { holds: "hold here", reached: "goals are reached here", unreached: "goals are not reached here" };
    properties.replaceChildren(list("violated"));
    for (const [verdict, words] of Object.entries(others)) {
      const names = list(verdict);
      if (names.children.length > 0) properties.append(folded(`${words[0].toUpperCase()}${words.slice(1)}: ${names.children.length}`, names));
    }
  }

  function showChoices(path, groups) {
    choices.replaceChildren(...groups.map(({ name, steps }) => {
      const items = steps.map(({ index, text }) => element("li", {}, link(`#/steps${path}/${index}`, text)));
      return Object.assign(folded(`${name} (${steps.length})`, element("ul", {}, ...items)), { open: steps.length <= 8 });
    }));
    if (groups.length === 0) choices.append("No step changes anything.");
  }

  // The drawing also has the steps of the prefix and of a schedule. For stateright, those belong to
  // the first and to the last state of the path.
  let drawing, drawn, shown;
  const stateOf = id => id === null || id[0] === "p" ? 0 : id[0] === "r" ? stepsOf(drawn) : Number(id);

  function showDrawing(path, answer) {
    canvas.innerHTML = answer.html;
    drawn = path;
    shown = undefined;
    drawing = stepper(canvas.firstChild, id => {
      shown = id;
      location.hash = app.farthestStep().computeUriWithOffset(stepsOf(drawn) - stateOf(id));
    });
    facts.replaceChildren(element("b", { className: answer.is_violation ? "violated" : "" }, `${answer.headline}.`), " ");
    if (answer.deviation) {
      const onclick = () => one(`#step-${answer.deviation}`).click();
      facts.append(element("button", { onclick }, `The bug acts in step ${answer.deviation}`), " ");
    }
    facts.append(element("a", { id: "save", href: `/.trace${path}`, download: "counterexample.txt" }, "Save this path"));
    if (answer.is_playground) {
      facts.append(element("small", {}, "A playground: any node may crash, and any link may be cut. That is more than the world was checked for, and may be more than the protocol tolerates."));
      // A playground has no end, so a search of it would only fill the memory.
      statusHeading.querySelector("button")?.remove();
    }
    select();
  }
  // The drawing's own headings stick below this one, whose height depends on its text.
  new ResizeObserver(() => right.style.setProperty("--below", `${facts.offsetHeight}px`)).observe(facts);

  function select() {
    if (drawn !== app.farthestStep().path) return;
    const state = stepsOf(app.selectedStep().path);
    if (shown !== undefined && stateOf(shown) === state) return;
    shown = drawing.ids.findLast(id => stateOf(id) === state) ?? null;
    drawing.show(shown);
    drawing.reveal();
  }

  function update() {
    const whole = app.farthestStep().path, selected = app.selectedStep().path;
    // Before its initial state stateright has an empty one, which shows nothing.
    if (!selected) return location.replace(`#/steps${whole || "/0"}${whole && `?offset=${stepsOf(whole)}`}`);
    const moment = stepsOf(selected) === 0 ? "before step 1" : `after step ${stepsOf(selected)}`;
    propertiesHeading.textContent = `Properties ${moment}`;
    stateHeading.textContent = `The state ${moment}, as text`;
    ask("drawing", whole, canvas, answer => showDrawing(whole, answer));
    ask("choices", selected, choices, groups => showChoices(selected, groups));
    ask("properties", selected, properties, showProperties);
    select();
  }

  // stateright walks back to the selected state one step at a time, so the update waits for the end.
  for (const step of [app.selectedStep, app.farthestStep]) step.subscribe(() => queueMicrotask(update));
  if (app.farthestStep().path || !location.hash) update();
  const mendAddress = () => fetch(`/.choices${location.hash.slice("#/steps".length).split("?")[0]}`).then(({ ok }) => ok || location.replace("#/steps/0"));
  // An address from before a change of the code may lead nowhere, which leaves stateright's page empty.
  addEventListener("unhandledrejection", mendAddress);
})();

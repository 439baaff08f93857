
// Rearranges the page of stateright 0.31, which stands below the run, and gives it true verdicts.
// That page keeps the path in `app.farthestStep`, and the state that is shown in
// `app.selectedStep`. Returns a function that turns stateright's search off.
function adaptStateright() {
  const link = (href, text) => element("a", { href }, text);
  const folded = (summary, ...children) => element("details", {}, element("summary", {}, summary), ...children);
  const stepsOf = path => path.split("/").length - 2;

  // The left side: ours first, and then stateright's path and search.
  const left = one(".main-flex-left"), right = one(".main-flex-right");
  const [statusHeading, status, propertyControls, global, discoveries, pathHeading, pathList, choicesHeading, oldChoices] = left.children;
  const propertiesHeading = element("h2"), properties = element("div", { id: "properties" }), choices = element("div", { id: "choices" });
  // stateright only guesses the verdicts in each state. Its check boxes stay, and show the true
  // ones.
  for (const comment of [...left.childNodes].filter(child => child instanceof Comment)) ko.removeNode(comment);
  for (const replaced of [global, oldChoices]) replaced.remove();
  propertyControls.querySelector("h2").replaceWith(propertiesHeading);
  app.showCurrentStateProperties.subscribe(isOn => { properties.hidden = !isOn; });
  app.showCurrentStateProperties(true);
  // stateright's links are called "Book" and "Source", which in the header would seem to be
  // quorate's.
  const about = element("p", { id: "about" }, "About stateright: ", one(".header-links-container"));
  const pathBox = folded("The path, as text", pathHeading, pathList);
  left.prepend(propertyControls, properties, choicesHeading, choices);
  left.append(pathBox, folded("stateright's own search", statusHeading, status, discoveries), about);
  // The list begins with two entries before the first step. The style sheet hides the first.
  pathList.start = 0;

  const stateHeading = right.querySelector("h2");

  // Asks the proxy about a path. An answer that a later question has overtaken is dropped.
  const latest = {};
  async function ask(question, path, box, show) {
    if (latest[question] === path) return;
    latest[question] = path;
    box.ariaBusy = true;
    try {
      const response = await fetch(`.${question}${path}`);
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
    const list = verdict => element("ul", {}, ...verdicts.filter(property => property.verdict === verdict).map(property => element("li", { className: verdict }, property.name)));
    // The run names the one property that matters, so even the other violated ones are folded.
    const headings = { violated: "Fail here or from here on", holds: "Hold here", reached: "Goals that are reached here", unreached: "Goals that are not reached here" };
    properties.replaceChildren();
    for (const [verdict, heading] of Object.entries(headings)) {
      const names = list(verdict);
      if (names.children.length > 0) properties.append(folded(`${heading}: ${names.children.length}`, names));
    }
  }

  // With "Per-state?", each link to a state begins with the verdict in that state.
  const verdictsAt = new Map();
  async function markStates() {
    const steps = app.farthestStep().pathSteps();
    const ofPath = [...pathList.querySelectorAll("a")].map((anchor, at) => [anchor, steps[at]?.path]);
    const ofChoices = [...choices.querySelectorAll("a")].map(anchor => [anchor, anchor.hash.slice("#/steps".length)]);
    for (const [anchor, path] of [...ofPath, ...ofChoices]) {
      if (!app.showPerStateProperties() || !path) {
        delete anchor.dataset.verdict;
        anchor.title = "";
        continue;
      }
      if (!verdictsAt.has(path)) verdictsAt.set(path, fetch(`.properties${path}`).then(response => response.json()));
      const violated = (await verdictsAt.get(path)).filter(property => property.verdict === "violated").map(property => property.name);
      if (!app.showPerStateProperties()) return;
      anchor.dataset.verdict = violated.length > 0 ? "⚠" : "✓";
      anchor.title = violated.length > 0 ? `Fail here or from here on: ${violated.join(", ")}` : "No property fails here";
    }
  }
  app.showPerStateProperties.subscribe(isOn => { pathBox.open ||= isOn; markStates(); });

  function showChoices(path, groups) {
    choices.replaceChildren(...groups.map(({ name, steps }) => {
      const items = steps.map(({ index, text }) => element("li", {}, link(`#/steps${path}/${index}`, text)));
      return folded(`${name} (${steps.length})`, element("ul", {}, ...items));
    }));
    choices.append(element("p", {}, groups.length > 0 ? "Steps that change nothing are left out." : "No step changes anything."));
    markStates();
  }

  function update() {
    const selected = app.selectedStep().path;
    // Before its initial state stateright has an empty one, which shows nothing.
    if (!selected) return;
    const moment = stepsOf(selected) === 0 ? "before step 1" : `after step ${stepsOf(selected)}`;
    propertiesHeading.textContent = `Properties ${moment}`;
    const showsState = app.isCompleteState() || !app.selectedStep().outcome;
    stateHeading.textContent = showsState ? `The state ${moment}` : `The effects of step ${stepsOf(selected)}`;
    ask("choices", selected, choices, groups => showChoices(selected, groups));
    ask("properties", selected, properties, showProperties);
  }
  // stateright walks back to the selected state one step at a time, so the update waits for the
  // end.
  for (const observed of [app.selectedStep, app.isCompleteState]) observed.subscribe(() => queueMicrotask(update));

  return () => {
    const runToCompletion = statusHeading.querySelector("button");
    if (runToCompletion.disabled) return;
    runToCompletion.disabled = true;
    statusHeading.after(element("p", { id: "no-search" }, "This button is off. A playground or a random run has no bounds, so a search would only fill the memory."));
  };
}

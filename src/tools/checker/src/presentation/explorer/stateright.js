
// The panes of stateright 0.31, which stand below the run. They keep no run of their own, and show
// the step that is selected above.

const FINDINGS = {
  violated: "Fail here",
  later: "Fail in a fair run from here",
  holds: "Hold here",
  reached: "Goals that are reached here",
  unreached: "Goals that are not reached here",
};
const folded = (summary, ...children) => element("details", {}, element("summary", {}, summary), ...children);
const fails = ({ verdict }) => verdict === "violated" || verdict === "later";

class LowerPanes {
  heading = element("h2");
  properties = element("div", { id: "properties" });
  choices = element("div", { id: "choices" });
  path = element("ul", { className: "path-list" });

  constructor(explorer) {
    this.explorer = explorer;
    const left = one(".main-flex-left");
    const [statusHeading, status, controls, , discoveries, , pathList, choicesHeading, oldChoices] = left.children;
    // stateright only guesses the verdicts in each state. Its check boxes stay, and show the true ones.
    for (const old of [...left.childNodes].filter(child => child instanceof Comment).concat(pathList, oldChoices)) ko.removeNode(old);
    controls.querySelector("h2").replaceWith(this.heading);
    app.showCurrentStateProperties.subscribe(isOn => { this.properties.hidden = !isOn; });
    app.showCurrentStateProperties(true);
    app.onKeyDown = () => true;
    // stateright's links are called "Book" and "Source", which in the header would seem to be quorate's.
    const about = element("p", { id: "about" }, "About stateright: ", one(".header-links-container"));
    this.pathBox = folded("The run, as text", this.path);
    this.search = folded("stateright's own search", statusHeading, status, discoveries);
    left.replaceChildren(controls, this.properties, choicesHeading, this.choices, this.pathBox, this.search, about);
    this.pathBox.ontoggle = () => this.follow();
    app.isCompleteState.subscribe(() => this.follow());
    app.showPerStateProperties.subscribe(isOn => { this.pathBox.open ||= isOn; this.follow(); });
  }

  // Shows the selected step. Of the changes that happen meanwhile, only the last is shown.
  follow() {
    const { explorer } = this, { viewer } = explorer;
    if (!viewer) return;
    // A move brings its verdicts, and the rest can wait for a pause.
    const waits = viewer.isPlaying && viewer.isAtEnd;
    one(".main-flex").classList.toggle("waits", waits);
    this.isDue = !waits;
    if (waits || this.isAsking) return;
    this.isAsking = true;
    explorer.busy(async () => {
      while (this.isDue) {
        this.isDue = false;
        await this.update();
      }
      this.isAsking = false;
    });
  }

  async update() {
    const { explorer } = this, { viewer } = explorer, place = explorer.placeOf(viewer.at);
    let verdicts = [], next = { groups: [] }, problem = "No step changes anything.";
    try {
      verdicts = await explorer.ask("properties", place);
      if (!this.isDue) next = await explorer.ask("next", place);
    } catch (error) {
      problem = error.message;
    }
    if (this.isDue || (viewer.isPlaying && viewer.isAtEnd)) return;
    this.showVerdicts(verdicts);
    app.selectedStep(next);
    const showsState = app.isCompleteState() || !next.outcome;
    one(".main-flex-right h2").textContent = showsState ? `The state ${this.moment}` : `The effects of step ${next.id}`;
    this.showChoices(next.groups, problem);
    const rows = this.pathBox.open ? viewer.frames.slice(0, viewer.drawn + 1) : [];
    this.path.replaceChildren(...rows.map(({ id }, at) => {
      const text = at > 0 ? `${id}. ${one(".input", viewer.diagram.steps[at - 1]).textContent}` : "The start";
      return this.item(text, explorer.placeOf(at), () => viewer.jump(at), at === viewer.at);
    }));
    for (const link of app.showPerStateProperties() ? all("li > a[href='#']", one(".main-flex")) : []) {
      if (this.isDue || !link.place) continue;
      const violated = (await explorer.ask("properties", link.place).catch(() => null))?.filter(fails);
      if (violated) link.dataset.verdict = violated.length > 0 ? "⚠" : "✓";
      link.title = violated?.map(({ name }) => name).join(", ") ?? "";
    }
  }

  get moment() {
    const { at, id } = this.explorer.viewer;
    return at > 0 ? `after step ${id}` : "at the start";
  }

  // Both halves of the page list these verdicts.
  showVerdicts(verdicts) {
    const list = chosen => element("ul", {}, ...chosen.map(one => element("li", { className: one.verdict }, one.name)));
    this.heading.textContent = `Properties ${this.moment}`;
    this.properties.replaceChildren(...Object.entries(FINDINGS).flatMap(([finding, heading]) => {
      const chosen = verdicts.filter(({ verdict }) => verdict === finding);
      return chosen.length > 0 ? folded(`${heading}: ${chosen.length}`, list(chosen)) : [];
    }));
    const safety = verdicts.filter(one => one.is_safety);
    const { true: violated = [], false: holds = [] } = Object.groupBy(safety, one => one.verdict === "violated");
    const summary = element("summary", {}, `Safety at this step: ${holds.length} of ${safety.length} hold`);
    // A protocol's own properties come last, and matter more here.
    this.explorer.safety.replaceChildren(summary, list([...violated, ...holds.reverse()]));
    this.explorer.safety.hidden = safety.length === 0;
  }

  showChoices(groups, problem) {
    const { explorer } = this, { viewer, selected } = explorer, { live } = viewer;
    // A playground would deliver any message that was ever sent, but the page knows which are lost.
    const canArrive = key => viewer.scene.flights.some(flight => flight.key === key && !viewer.scene.blocked.has(laneName(flight)));
    const choice = ({ text, path, move, is_delivery }) => {
      if (path) return this.item(text, { path, moves: [] }, () => explorer.busy(() => explorer.branch(path)));
      const place = { ...selected, moves: [...selected.moves, move] };
      return is_delivery && !canArrive(move) ? [] : this.item(text, place, () => live.act(() => live.take(move)));
    };
    const lists = groups.map(([name, steps]) => [name, steps.flatMap(choice)]).filter(([, items]) => items.length > 0);
    this.choices.replaceChildren(
      ...lists.map(([name, items]) => folded(`${name} (${items.length})`, element("ul", {}, ...items))),
      element("p", {}, lists.length > 0 ? "Steps that change nothing are left out." : problem));
  }

  item(text, place, act, isSelected) {
    const onclick = event => {
      event.preventDefault();
      act();
    };
    return element("li", {}, element("a", { href: "#", place, onclick, className: isSelected ? "is-selected-state" : "" }, text));
  }
}


// Puts the page of a run on top of stateright's, and keeps the address, the run and stateright's
// selected state in step. explorer.rs explains the address.
//
// A *run* is `{ path, from, moves, isFixed }`. `from` is null until the run is played by hand.

// The least pause between two drawings while a run is played.
const REDRAW_MS = 300;

class Explorer {
  viewer = null;
  // Counts the changes that make an answer about the run outdated, which a further move does not.
  epoch = 0;
  // The requests whose answers the page still needs.
  pending = 0;
  writeAddressSoon = throttled(() => this.writeAddress());

  constructor() {
    this.turnSearchOff = adaptStateright();
    this.box = element("div", { id: "counterexample" }, element("p", {}, "Drawing the run…"));
    this.models = element("select", { id: "models", ariaLabel: "Model or seeded bug" });
    this.models.onchange = () => {
      const folder = this.models.value;
      // The browser's button Back returns to this page as it is left.
      this.models.selectedIndex = 0;
      location.assign(`../${folder}/`);
    };
    this.bug = element("input", { id: "bug", type: "checkbox", role: "switch" });
    this.bug.onchange = () => this.busy(() => this.switchBug());
    this.bugLabel = element("label", { hidden: true }, this.bug, " Bug on");
    this.save = element("a", { id: "save", download: "counterexample.txt" }, "Save");
    one(".header").append(this.models, this.bugLabel, this.save);
    one(".header").after(this.box);
    this.notice = element("p", { id: "notice", role: "alert" });
    this.safety = element("details", { id: "safety" });
    this.hint = element("p");
    this.hand = element("div", { id: "hand" }, this.notice, this.safety, this.hint);

    addEventListener("popstate", ({ state }) => this.busy(() => this.followAddress(state === null)));
    addEventListener("keydown", event => this.onKey(event), { capture: true });
    app.farthestStep.subscribe(() => queueMicrotask(() => this.selectState()));
    // An address from before a change of the code may lead nowhere. The notice says so.
    addEventListener("unhandledrejection", event => event.reason.stack?.includes("app.js") && event.preventDefault());
    this.busy(() => this.followAddress(false)).then(() => this.busy(() => this.listModels()));
  }

  // stateright takes ↑, ↓, j and k from the whole page, and knows only the steps of its path.
  onKey(event) {
    const by = { 38: -1, 75: -1, 40: 1, 74: 1 }[event.keyCode];
    if (!by) return;
    event.stopPropagation();
    const isPlain = !(event.altKey || event.ctrlKey || event.metaKey);
    const isLetter = event.keyCode > 40, isTyped = event.target.matches?.("input, select");
    if (isLetter && isPlain && !isTyped) this.viewer?.stepBy(by);
  }

  // Does some work, and shows its error if it fails.
  async busy(work) {
    this.pending += 1;
    document.body.ariaBusy = true;
    try {
      await work();
    } catch (error) {
      this.viewer?.play(false);
      this.tell(error.message);
    }
    this.pending -= 1;
    document.body.ariaBusy = this.pending > 0;
  }

  tell(...sentences) {
    const capitalized = sentences.filter(Boolean).map(text => text[0].toUpperCase() + text.slice(1));
    this.notice.textContent = capitalized.join(" ");
    if (!this.viewer) this.box.replaceChildren(this.notice);
  }

  static query({ from, moves, isFixed }, more = {}) {
    const pairs = { from, moves: moves.join("."), bug: isFixed && "off", ...more };
    return new URLSearchParams(Object.entries(pairs).filter(([, value]) => value));
  }

  // Asks the proxy about a run. The `status` of an error is 409 if a move is not possible.
  async ask(question, run) {
    const response = await fetch(`.${question}/${run.path}?${Explorer.query(run)}`);
    if (response.ok) return response.json();
    throw Object.assign(new Error(await response.text()), { status: response.status });
  }

  // Shows what the address names. With `isLink`, the reader has followed one of stateright's links,
  // which leaves the rest of the address as it was.
  async followAddress(isLink) {
    const query = new URLSearchParams(location.search);
    const [, path = "", offset] = location.hash.match(/^#\/steps\/([\d/]*)(?:\?offset=(\d+))?/) ?? [];
    const checked = { path, from: null, moves: [], isFixed: false };
    if (isLink && this.viewer) {
      if (path !== this.run.path) await this.load(checked, "", this.viewer.pane);
      // Before its initial state stateright has an empty one.
      const depth = Math.max(0, path.split("/").length - 1 - (offset ?? 0));
      const recorded = this.viewer.frames.slice(0, this.kept + 1);
      const at = recorded.findLastIndex(({ id }) => id[0] !== "r" && this.depthOf(id) <= depth);
      this.viewer.jump(at);
      return this.writeAddress();
    }
    const moves = query.get("moves")?.split(".") ?? [];
    const run = { path, from: query.get("from"), moves, isFixed: query.get("bug") === "off" };
    try {
      await this.load(run, query.get("step"), query.get("pane"));
    } catch (error) {
      await this.load({ ...checked, path: "" }, null, null);
      this.tell(`The address names no run: ${error.message.replace(/\.?$/, ".")}`, "This is the model's own.");
    }
  }

  // Shows a run at one of its steps. Returns the proxy's answer, or null if another run has been
  // asked for meanwhile.
  async load(run, step, pane) {
    const epoch = ++this.epoch, answer = await this.ask("run", run);
    if (epoch !== this.epoch) return null;
    // The questions that were asked meanwhile are about the old run too.
    this.epoch += 1;
    this.run = { ...run, path: answer.path, from: answer.from, moves: answer.moves };
    this.depths = answer.depths;
    if (this.viewer) {
      this.viewer.replace(answer.html);
    } else {
      this.box.innerHTML = answer.html;
      this.viewer = new Viewer(one(".counterexample"));
      this.viewer.live = new Live(this, this.viewer);
      this.viewer.onMove = () => this.onMove();
      document.title = answer.title;
      this.models.append(element("option", {}, answer.title));
    }
    this.bugLabel.hidden = !answer.has_bug;
    this.bug.checked = !run.isFixed;
    if (answer.is_simulation) this.turnSearchOff();
    const lost = run.moves.length - answer.moves.length;
    this.tell(...answer.notes, lost > 0 && `${lost} of ${run.moves.length} moves are not possible here.`);
    this.addHand();
    this.viewer.live.reset();
    const isNewPath = !location.hash.startsWith(`#/steps/${answer.path}`) || run.path !== answer.path;
    this.viewer.open(step, pane);
    this.writeAddress();
    if (isNewPath) window.onhashchange();
    return answer;
  }

  // Draws the run again with the moves that it has gained. The play goes on meanwhile, so a drawing
  // may be a few moves behind. It waits as long as the last one took, and never starves the play.
  async redraw() {
    const { viewer } = this;
    if (this.isDrawing) return;
    this.isDrawing = this.box.ariaBusy = true;
    try {
      while (viewer.drawn < viewer.frames.length - 1) {
        const { epoch } = this, count = viewer.frames.length, began = performance.now();
        const { html } = await this.ask("run", this.run);
        if (epoch !== this.epoch) continue;
        const later = { frames: viewer.frames.slice(count), messages: viewer.messages };
        viewer.replace(html);
        viewer.append(later);
        this.addHand();
        viewer.select(viewer.at);
        const pause = Math.max(REDRAW_MS, performance.now() - began);
        if (viewer.isPlaying) await new Promise(resolve => setTimeout(resolve, pause));
      }
    } catch (error) {
      this.tell(error.message);
    }
    this.isDrawing = this.box.ariaBusy = false;
  }

  addHand() {
    one(".verdict").after(this.hand);
    const isPlayed = this.run.from !== null;
    const back = element("a", { id: "original", href: `./#/steps/${this.run.path}` }, this.depths.length > 0 ? "Back to the counterexample" : "Start over");
    const limit = "You may cause more faults than the protocol tolerates. ";
    const advice = this.viewer.frames.length > 1 ? "To take over at any step," : "Press Play, or";
    this.hint.replaceChildren(...(isPlayed ? [limit, back] : [`${advice} click a node, a link or a message.`]));
  }

  showSafety(properties) {
    // A protocol's own properties are added after the built-in ones, and matter more here.
    const sorted = properties.toReversed().sort(([, one], [, other]) => one - other);
    const items = sorted.map(([name, holds]) => element("li", { className: holds ? "" : "violated" }, name));
    const words = `Safety at this step: ${sorted.filter(([, holds]) => holds).length} of ${sorted.length} hold`;
    this.safety.replaceChildren(element("summary", {}, words), element("ul", {}, ...items));
    this.safety.hidden = properties.length === 0;
  }

  // The correct code gets the same inputs. The reader wants to see what it does in place of the
  // bug.
  async switchBug() {
    const { viewer } = this, isFixed = !this.bug.checked;
    // Some moves may be impossible with the other code. To switch back brings them back.
    const run = this.switched?.to === this.run ? this.switched.from : this.run, { id } = viewer;
    this.bug.checked = !this.run.isFixed;
    viewer.play(false);
    this.keepInHistory();
    const answer = await this.load({ ...run, from: run.moves.length > 0 ? run.from : null, isFixed }, id, viewer.pane);
    this.switched = { from: run, to: this.run };
    const at = viewer.indexOf(answer?.correction);
    // A move may have the number that the step had in the counterexample.
    if (at >= 0 && at <= this.kept) viewer.jump(at);
    this.writeAddress();
  }

  // Lets the browser's button Back return to the present run, which is about to be replaced.
  keepInHistory() {
    this.writeAddress();
    history.pushState("written", "", location.href);
  }

  // The number of steps that the run has from its path.
  get kept() {
    return this.viewer.frames.length - 1 - this.run.moves.length;
  }

  // The run up to the selected step.
  get selected() {
    const { at, id } = this.viewer, { run, kept } = this;
    return at > kept ? { ...run, moves: run.moves.slice(0, at - kept) } : { ...run, from: id, moves: [] };
  }

  // For stateright, the steps of the prefix and of a schedule belong to the first and to the last
  // state of the path. Step 5.2 of a timed cluster belongs to state 5.
  depthOf(id) {
    return (id[0] === "r" ? this.depths.at(-1) : this.depths[parseInt(id) - 1]) ?? 0;
  }

  // stateright knows only the path, so it stays where the reader has taken over.
  selectState() {
    if (!this.viewer || app.farthestStep().path !== `/${this.run.path}`) return;
    const { id } = this.viewer.frames[Math.min(this.viewer.at, this.kept)];
    const state = app.farthestStep().pathSteps()[this.depthOf(id) + 1];
    if (state !== app.selectedStep()) app.selectedStep(state);
  }

  onMove() {
    this.selectState();
    this.viewer.live.follow();
    this.save.href = `.save/${this.run.path}?${Explorer.query(this.run)}`;
    this.writeAddressSoon();
  }

  writeAddress() {
    const query = Explorer.query(this.run, { step: this.viewer.id, pane: this.viewer.pane });
    history.replaceState("written", "", `?${query}#/steps/${this.run.path}`);
  }

  async listModels() {
    const entries = await (await fetch(".catalogue")).json(), here = location.pathname.split("/").at(-2);
    const option = ({ folder, name, summary }) => element("option", { value: folder }, `${name}: ${summary}`);
    const groups = [["Correct models", false], ["Seeded bugs", true]].map(([label, areBugs]) =>
      element("optgroup", { label }, ...entries.filter(entry => entry.is_bug === areBugs).map(option)));
    const own = this.models.firstChild ?? this.models.appendChild(element("option", {}, here));
    own.value = here;
    this.models.append(...groups.filter(group => group.children.length > 0));
  }
}

const explorer = new Explorer();

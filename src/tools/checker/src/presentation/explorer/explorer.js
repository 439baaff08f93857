
// Puts the page of a run on top of stateright's, and keeps the address and the run in step.
// explorer.rs explains the address.
//
// A *run* is `{ path, from, moves, bug }`. `from` is null until the run is played by hand.

// The least pause between two drawings while a run is played.
const REDRAW_MS = 300;
// The pause between two requests to a server that has stopped.
const RETRY_MS = 1000;

const pause = ms => new Promise(resolve => setTimeout(resolve, ms));

class Explorer {
  viewer = null;
  // Counts the changes that make an answer about the run outdated, which a further move does not.
  epoch = 0;
  // The requests whose answers the page still needs.
  pending = 0;
  writeAddressSoon = throttled(() => this.writeAddress());

  constructor() {
    this.lower = new LowerPanes(this);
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
    const offline = element("p", { id: "offline", role: "alert" });
    one(".header").after(offline, this.box);
    // Every request waits for a server that has stopped, also those of stateright's script.
    const { fetch } = window;
    window.fetch = async (...request) => {
      for (;;) {
        const response = await fetch(...request).catch(() => null);
        const words = response ? "" : "The server has stopped. Run the same command again, and this page goes on.";
        if (offline.textContent !== words) offline.textContent = words;
        if (response) return response;
        await pause(RETRY_MS);
      }
    };
    this.notice = element("p", { id: "notice", role: "alert" });
    this.safety = element("details", { id: "safety" });
    this.hint = element("p");
    this.hand = element("div", { id: "hand" }, this.notice, this.safety, this.hint);

    addEventListener("popstate", ({ state }) => this.busy(() => this.followAddress(state === null)));
    this.busy(() => this.followAddress(false)).then(() => this.busy(() => this.listModels()));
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

  static query({ from, moves, bug, step }, more = {}) {
    const pairs = { from, moves: moves.join("."), bug, step, ...more };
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
    const [, path = ""] = location.hash.match(/^#\/steps\/([\d/]*)/) ?? [];
    if (isLink && this.viewer) return this.loadToEnd(path);
    const run = { path, from: query.get("from"), moves: query.get("moves")?.split(".") ?? [], bug: query.get("bug") };
    try {
      await this.load(run, query.get("step"), query.get("pane"));
    } catch (error) {
      await this.load({ path: "", moves: [] }, null, null);
      this.tell(`The address names no run: ${error.message.replace(/\.?$/, ".")}`, "This is the model's own.");
    }
  }

  // Goes to another path of the model.
  branch(path) {
    this.keepInHistory();
    return this.loadToEnd(path);
  }

  async loadToEnd(path) {
    const { viewer } = this;
    if (await this.load({ path, moves: [] }, null, viewer.pane)) viewer.jump(viewer.frames.findLastIndex(({ id }) => id[0] !== "r"));
    this.writeAddress();
  }

  // Shows a run at one of its steps. Returns the proxy's answer, or null if another run has been
  // asked for meanwhile.
  async load(run, step, pane) {
    const epoch = ++this.epoch, answer = await this.ask("run", run);
    if (epoch !== this.epoch) return null;
    // The questions that were asked meanwhile are about the old run too.
    this.epoch += 1;
    this.run = { path: answer.path, from: answer.from, moves: answer.moves, bug: answer.is_switched ? run.bug : null };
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
    this.bug.checked = answer.is_bug_on;
    // A playground and a random run have no bounds, and the search is of the session's own code.
    this.lower.search.hidden = answer.is_simulation || answer.is_switched;
    const lost = run.moves.length - answer.moves.length;
    this.tell(...answer.notes, lost > 0 && `${lost} of ${run.moves.length} moves are not possible here.`);
    this.addHand();
    this.viewer.live.reset();
    this.viewer.open(step, pane);
    this.writeAddress();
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
        if (viewer.isPlaying) await pause(Math.max(REDRAW_MS, performance.now() - began));
      }
    } catch (error) {
      this.tell(error.message);
    }
    this.isDrawing = this.box.ariaBusy = false;
  }

  addHand() {
    one(".verdict").after(this.hand);
    const isPlayed = this.run.from !== null;
    const back = element("a", { id: "original", href: `./#/steps/${this.run.path}` }, this.run.path !== "0" ? "Back to the first run" : "Start over");
    const limit = "You may cause more faults than the protocol tolerates. ";
    const advice = this.viewer.frames.length > 1 ? "To take over at any step," : "Press Play, or";
    this.hint.replaceChildren(...(isPlayed ? [limit, back] : [`${advice} click a node, a link or a message.`]));
  }

  // The correct code gets the same inputs. The reader wants to see what it does in place of the
  // bug.
  async switchBug() {
    const { viewer } = this, bug = this.bug.checked ? "on" : "off";
    // Some moves may be impossible with the other code. To switch back brings them back.
    const run = this.switched?.to === this.run ? this.switched.from : this.run, { id } = viewer;
    this.bug.checked = !this.bug.checked;
    viewer.play(false);
    this.keepInHistory();
    const answer = await this.load({ ...run, from: run.moves.length > 0 ? run.from : null, bug }, id, viewer.pane);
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

  // The run up to a frame, in the playground.
  upTo(at) {
    const { run, kept } = this;
    return at > kept ? { ...run, moves: run.moves.slice(0, at - kept) } : { ...run, from: this.viewer.frames[at].id, moves: [] };
  }

  get selected() {
    return this.upTo(this.viewer.at);
  }

  // The same, but a run that nobody has taken over stays in its model.
  placeOf(at) {
    return this.run.from === null ? { ...this.run, step: this.viewer.frames[at].id } : this.upTo(at);
  }

  onMove() {
    this.lower.follow();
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


// Makes a page move: one cursor, which the diagram, the cluster and the panes all follow.
//
// The unit of time is the *flight*, which a message needs to cross a link.

const FLIGHT_MS = 1000;
// A page that was hidden or starved goes on where it was, instead of jumping ahead.
const FRAME_MS_MAX = 100;
// The time for which a step can be seen before the next one, and the same for a folded step.
const STEP_FLIGHTS = 1.3;
const ROUTINE_FLIGHTS = 0.3;
// A remark adds the time to read it.
const LETTERS_PER_FLIGHT = 40;
// The part of a link at which a message waits until the run delivers it.
const WAITS_AT = 0.3;

class Viewer {
  // The index of the selected frame. The first frame is the boot, and each further one a step.
  at = 0;
  pane = null;
  isPlaying = false;
  // The part of its link that each flight has crossed, by the flight's id.
  progress = new Map();
  // Called when the cursor has moved, another pane is shown, or the play begins or pauses.
  onMove = () => {};
  // If set, this makes up further steps after the last one. It has the `timers` that are running,
  // and the methods `advance(time)` and `step()`.
  live = null;

  constructor(page) {
    this.page = page;
    one(".run", page).classList.add("js");
    this.read();
    this.cluster = new Cluster(one(".cluster", page), this.names);
    one("#back").onclick = () => this.stepBy(-1);
    one("#forward").onclick = () => this.stepBy(1);
    one("#play").onclick = () => this.play(!this.isPlaying);
    one("#cursor").oninput = ({ target }) => this.jump(target.valueAsNumber);
    for (const tab of all(".tabs button")) {
      tab.onclick = () => {
        this.pane = this.pane === tab.value ? "none" : tab.value;
        this.select(this.at);
        // On a narrow screen, the controls float above the place of the panes.
        if (!this.panes.root.hidden) this.panes.root.scrollIntoView({ block: "nearest" });
      };
    }
    addEventListener("keydown", event => this.onKey(event));
    // A button that the mouse has clicked gives up the focus, or the space bar would click it
    // again.
    page.addEventListener("click", ({ target, detail }) => detail > 0 && target.closest("button")?.blur());
    new ResizeObserver(() => {
      this.cluster.arrange();
      this.drawMotion();
    }).observe(this.cluster.stage);
    requestAnimationFrame(now => this.animate(now, now));
  }

  get id() {
    return this.frames[this.at].id;
  }

  get scene() {
    return this.scenes[this.at];
  }

  get isAtEnd() {
    return this.at === this.frames.length - 1;
  }

  // Reads the run that the page has now.
  read() {
    const { frames, messages, names, opening, code } = JSON.parse(one("script", this.page).text);
    Object.assign(this, { names, opening, messages: {}, frames: [], scenes: [] });
    this.append({ frames, messages });
    const onSelect = id => this.indexOf(id) >= 0 && this.jump(this.indexOf(id));
    this.diagram = new Diagram(one(".diagram", this.page), onSelect);
    this.panes = new Panes(one(".panes", this.page), this.diagram.steps, code.excerpts, onSelect);
    // The frames up to this one have their rows in the diagram.
    this.drawn = frames.length - 1;
  }

  // Shows another drawing. The controls stay, and so does the cluster if it has the same nodes.
  replace(html) {
    const other = element("div", { innerHTML: html });
    for (const part of [".summary", ".diagram", ".panes", "script"])
      one(part, this.page).replaceWith(one(part, other));
    this.read();
    if (this.names.join() !== this.cluster.names.join()) this.cluster = new Cluster(one(".cluster", this.page), this.names);
  }

  append({ frames, messages }) {
    Object.assign(this.messages, messages);
    for (const frame of frames) {
      const before = this.scenes.at(-1) ?? { nodes: [], flights: [], blocked: new Set() };
      this.frames.push(frame);
      this.scenes.push(sceneAfter(before, frame, this.messages));
    }
  }

  // Forgets the steps after the selected one.
  truncate() {
    this.frames.length = this.scenes.length = this.at + 1;
    this.drawn = Math.min(this.drawn, this.at);
    for (const step of this.diagram.steps.slice(this.drawn)) step.classList.add("stale");
  }

  indexOf(id) {
    return this.frames.findIndex(frame => frame.id === id);
  }

  // Selects the step and the pane that an address names. Without those, it selects the step that
  // decides the run, and the pane that says most about it. A run without steps is there to be
  // played, and leaves all the room to the cluster.
  open(id, pane) {
    const hasWrongAnswer = one(".history .violating", this.page);
    const isEmpty = this.frames.length === 1 && !one(".violation", this.page);
    this.pane = pane ?? (hasWrongAnswer ? "history" : isEmpty ? "none" : "code");
    const named = [id, this.opening].map(name => this.indexOf(name)).find(at => at >= 0);
    this.progress.clear();
    this.select(named ?? 0, true);
  }

  // Moves the cursor by hand, which pauses the play.
  jump(at) {
    this.play(false);
    this.progress.clear();
    this.select(at);
  }

  stepBy(count) {
    if (count < 0 || !this.isAtEnd) return this.jump(this.at + count);
    this.play(false);
    this.live?.step();
  }

  select(at, isAmid = false) {
    this.at = Math.max(0, Math.min(at, this.frames.length - 1));
    this.shown = 0;
    const drawn = Math.min(this.at, this.drawn), row = this.diagram.steps[drawn - 1];
    const isMistake = drawn === this.at && row?.matches(".mistake");
    for (const tab of all(".tabs button")) {
      tab.ariaPressed = tab.value === this.pane;
      tab.hidden = !this.panes.has(tab.value);
    }
    this.panes.show(this.pane, this.frames.slice(0, drawn + 1));
    this.diagram.select(row, isAmid);
    this.cluster.drawState(this.scene, this.frames[this.at], isMistake);
    const words = row ? all(".label, .change, .event, .charge, .note", row) : [];
    one("#place").textContent = this.at > 0 ? `After step ${this.id}` : "At the start";
    one("#said").textContent = this.isPlaying ? "" : words.map(part => part.textContent).join(". ");
    Object.assign(one("#cursor"), { max: this.frames.length - 1, value: this.at });
    one("#back").ariaDisabled = this.at === 0;
    one("#forward").ariaDisabled = this.isAtEnd && !this.live;
    this.onMove();
    this.drawMotion();
  }

  play(isOn) {
    if (isOn && this.isAtEnd && !this.live) this.select(0);
    if (this.isPlaying === isOn) return;
    this.isPlaying = isOn;
    one("#play").textContent = isOn ? "Pause" : "Play";
    this.onMove();
  }

  // The flights of the scene. One that the rest of the run never delivers is drawn faintly.
  flights() {
    const awaited = new Set(this.frames.slice(this.at + 1).map(frame => frame.received));
    const canArrive = key => (this.isAtEnd ? Boolean(this.live) : awaited.has(key));
    return this.scene.flights.map(flight => ({
      ...flight,
      progress: this.progress.get(flight.id) ?? (this.isPlaying ? 0 : WAITS_AT),
      isIdle: !canArrive(flight.key),
    }));
  }

  drawMotion() {
    this.cluster.drawMotion(this.flights(), this.live?.timers ?? []);
  }

  animate(now, before) {
    requestAnimationFrame(next => this.animate(next, now));
    if (!this.isPlaying) return;
    const speed = parseFloat(one("#speed").value);
    const time = (Math.max(0, Math.min(now - before, FRAME_MS_MAX)) * speed) / FLIGHT_MS;
    if (this.isAtEnd) this.live?.advance(time);
    else this.advance(time);
    this.drawMotion();
  }

  // A recorded run has an order, but no times. So its next step is due once the last one is read.
  advance(time) {
    const [row, nextRow] = [this.at - 1, this.at].map(at => this.diagram.steps[at]);
    const remarks = row ? all(".note, .charge", row).map(part => part.textContent).join("") : "";
    const isRoutine = nextRow?.matches(".tick, .network, .routine");
    const span = isRoutine ? ROUTINE_FLIGHTS : STEP_FLIGHTS;
    const left = span + remarks.length / LETTERS_PER_FLIGHT - this.shown;
    const flights = this.flights();
    const next = flights.find(({ key }) => key === this.frames[this.at + 1].received);
    this.shown += time;
    for (const flight of flights) {
      const { id, progress } = flight;
      if (flight === next && left <= span) this.progress.set(id, progress + (1 - progress) * Math.min(1, time / left));
      else this.progress.set(id, Math.max(progress, Math.min(WAITS_AT, progress + time)));
    }
    if (left > time) return;
    this.select(this.at + 1);
    if (this.isAtEnd) this.play(false);
  }

  onKey(event) {
    const commands = {
      " ": () => this.play(!this.isPlaying),
      ArrowLeft: () => this.stepBy(-1),
      ArrowRight: () => this.stepBy(1),
      k: () => this.stepBy(-1),
      j: () => this.stepBy(1),
    };
    const owners = event.key === " " ? "button, summary, input:not([type=range]), select" : "input:not([type=checkbox]), select";
    const hasModifier = event.altKey || event.ctrlKey || event.metaKey || event.shiftKey;
    if (!commands[event.key] || hasModifier || event.target.closest?.(owners)) return;
    event.preventDefault();
    commands[event.key]();
  }
}


// Continues a run by hand, or by letting time pass. A model lets any timer fire at any time, and
// any message be late or lost, so this only decides which move comes next. The proxy makes it, with
// the checked machines: see game.rs.

// The shortest timer lasts this many flights, so that a protocol with several rounds of messages
// finishes them before it times out.
const FLIGHTS_PER_TIMER = 12;
// While no message is in flight, time runs e times faster after each such span. So the wait for a
// timer grows only with the logarithm of its delay.
const HURRY_FLIGHTS = 0.7;
// However fast time runs, a timer can be seen for this long.
const TIMER_FLIGHTS_MIN = 0.25;
// While only timers repeat, and a longer one runs down, time runs this much faster, for at most so
// many firings.
const RUSH = 12, RUSH_FIRINGS_MAX = 60;
// The part of a link at which a cut stops a message.
const BLOCKED_AT = 0.5;

const between = (least, most) => least + Math.random() * (most - least);

class Live {
  // The moves that are possible after the selected step (see offer.rs), or the error that says why
  // there are none.
  offer = null;
  error = null;
  timers = [];
  // The ids of the flights that the model has refused to deliver after the selected step.
  refused = new Set();
  shortestMs = Infinity;
  // The time since a message was last in flight, as the reader feels it.
  idle = 0;
  // The timers that have fired since the reader last saw a change.
  firings = 0;
  // The moves are made one after the other.
  queue = Promise.resolve();
  waiting = 0;

  constructor(explorer, viewer) {
    Object.assign(this, { explorer, viewer, menu: new Menu(this) });
    viewer.cluster.stage.classList.add("live");
    this.reset();
  }

  // Forgets the past, since the page shows another run.
  reset() {
    this.offeredAt = null;
    this.refused.clear();
    // The timers after each step, so that to go back does not start them anew.
    this.timersAt = [];
    this.viewer.cluster.on = {
      node: (index, button) => this.act(() => this.menu.openForNode(index, button)),
      message: (flight, button) => this.act(() => this.menu.openForMessage(flight, button)),
      link: (from, to) => this.act(() => this.move(`x${from}-${to}`)),
    };
  }

  // Does some work after that which is under way, and with the offer of the selected step.
  act(work) {
    this.waiting += 1;
    const earlier = this.queue;
    this.queue = this.explorer.busy(async () => {
      await earlier;
      try {
        await this.fetchOffer();
        if (work && this.error) throw this.error;
        await work?.();
      } finally {
        this.waiting -= 1;
      }
    });
  }

  follow() {
    if (this.offeredAt === this.viewer.at) return;
    this.menu.close();
    this.refused.clear();
    this.act(null);
  }

  async fetchOffer() {
    const { explorer, viewer } = this;
    while (this.offeredAt !== viewer.at) {
      const { at } = viewer, { epoch } = explorer;
      this.error = null;
      const offer = await explorer.ask("offer", explorer.selected).catch(error => void (this.error = error));
      if (epoch !== explorer.epoch) continue;
      this.timers = this.timersAt[at] ?? [];
      this.accept(offer, at, []);
    }
  }

  // Takes the offer after a step. A timer runs on, unless its key is among the `restarted`.
  accept(offer, at, restarted) {
    Object.assign(this, { offer, offeredAt: at });
    const running = this.timers.filter(timer => !restarted.includes(timer.key));
    const set = offer?.actions.filter(action => action.kind === "fire") ?? [];
    const started = timer => ({ ...timer, delayMs: between(timer.least_ms, timer.most_ms), left: 1 });
    this.timersAt[at] = set.map(timer => running.find(other => other.key === timer.key) ?? started(timer));
    this.timers = structuredClone(this.timersAt[at]);
    // A timer without a delay means "at once", and says nothing about the speed of the network.
    this.shortestMs = Math.min(this.shortestMs, ...set.map(timer => timer.least_ms).filter(delay => delay > 0));
    this.viewer.drawMotion();
  }

  // Makes a move after the selected step. The steps that followed that one are forgotten.
  async move(word) {
    const { explorer, viewer } = this, { selected } = explorer, { at } = viewer, { epoch } = explorer;
    const answer = await explorer.ask("step", { ...selected, moves: [...selected.moves, word] });
    if (epoch !== explorer.epoch || at !== viewer.at) return;
    const run = { ...selected, moves: [...selected.moves, answer.move] };
    const { timers } = this, { views, events, blocked } = answer.run.frames[1];
    this.firings = views || events || blocked ? 0 : this.firings + timers.some(({ key }) => word.startsWith(key));
    if (!viewer.isAtEnd || (explorer.run.from === null && at > 0)) explorer.keepInHistory();
    if (explorer.run.from === null) {
      // A playground lists the steps that a counterexample omits, and so has other frames.
      const progress = new Map(viewer.progress);
      if (!(await explorer.load(selected, selected.from, viewer.pane))) return;
      viewer.progress = progress;
    } else if (!viewer.isAtEnd) {
      explorer.epoch += 1;
      viewer.truncate();
    }
    explorer.run = run;
    this.refused.clear();
    explorer.tell();
    viewer.append({ frames: answer.run.frames.slice(1), messages: answer.run.messages });
    const isNew = ({ id }) => id.startsWith(`${viewer.frames.at(-1).id}/`);
    for (const { id } of viewer.scenes.at(-1).flights.filter(isNew)) viewer.progress.delete(id);
    this.timers = timers;
    this.timersAt.length = viewer.frames.length - 1;
    this.accept(answer.offer, viewer.frames.length - 1, answer.restarted);
    viewer.select(viewer.frames.length - 1);
    explorer.lower.showVerdicts(answer.properties);
    if (answer.is_violation) viewer.play(false);
    if (!viewer.isPlaying) explorer.writeAddress();
    explorer.redraw();
  }

  // Takes an action of the model, with random outcomes of its choices.
  take(key) {
    return this.move(`${key}_${Math.floor(between(0, 2 ** 30))}`);
  }

  get isOrdered() {
    return this.offer.network.kind === "ordered";
  }

  isBlocked(message) {
    return this.viewer.scene.blocked.has(laneName(message)) && !this.offer.notices.includes(message.key);
  }

  // The reason why a message cannot be delivered now, or null.
  obstacle(flight) {
    const { nodes, flights } = this.viewer.scene, { status } = nodes[flight.to];
    if (this.isBlocked(flight)) return "the link is cut";
    if (status === "down") return `n${flight.to} is down`;
    if (status === "byzantine") return `n${flight.to} is Byzantine, and has read it already`;
    const first = flights.find(other => laneName(other) === laneName(flight));
    if (this.isOrdered && first.id !== flight.id) return "an earlier message is ahead of it";
    return this.refused.has(flight.id) ? "the model does not allow it" : null;
  }

  // An ordered link loses no message by itself, so there a message waits until it can go on.
  waits(flight) {
    const isRead = this.viewer.scene.nodes[flight.to].status === "byzantine";
    return this.isOrdered && !isRead && this.obstacle(flight) !== null;
  }

  end(flight) {
    return this.isBlocked(flight) ? Math.max(BLOCKED_AT, flight.progress) : 1;
  }

  // Unequal speeds reorder the messages a little.
  pace({ key }) {
    return this.isOrdered ? 1 : 0.9 + (parseInt(key, 16) % 100) / 500;
  }

  duration(timer) {
    const flightMs = Number.isFinite(this.shortestMs) ? this.shortestMs / FLIGHTS_PER_TIMER : 1;
    return Math.max(timer.delayMs / flightMs, TIMER_FLIGHTS_MIN);
  }

  // The next boot, arrival or timer, with the time until it is due. Arrivals come first among
  // equals.
  next() {
    const boot = this.offer.actions.find(action => action.kind === "start");
    if (boot) return { action: boot, wait: 0 };
    if (this.offer.failure) return null;
    const flights = this.viewer.flights().filter(flight => !this.waits(flight));
    const arrivals = flights.map(flight => ({ flight, wait: (this.end(flight) - flight.progress) / this.pace(flight) }));
    const firings = this.timers.map(action => ({ action, wait: action.left * this.duration(action) }));
    return [...arrivals, ...firings].reduce((first, next) => (first && first.wait <= next.wait ? first : next), null);
  }

  moveMessages(time) {
    for (const flight of this.viewer.flights())
      this.viewer.progress.set(flight.id, Math.min(this.end(flight), flight.progress + time * this.pace(flight)));
  }

  pass(time) {
    this.moveMessages(time);
    for (const timer of this.timers) timer.left = Math.max(0, timer.left - time / this.duration(timer));
  }

  // Lets the reader's time pass, but not beyond the next event.
  advance(time) {
    if (this.menu.isOpen) return;
    const isAwaited = timer => (1 - timer.left) * this.duration(timer) > 1.1 * FLIGHTS_PER_TIMER;
    if (this.firings > 0 && this.firings < RUSH_FIRINGS_MAX && this.timers.some(isAwaited)) time *= RUSH;
    // Timers stand still while the proxy works, so that a slow machine causes no timeout.
    if (this.waiting > 0) return this.offer && this.moveMessages(time);
    if (this.error) return this.step();
    const next = this.next();
    if (!next) return this.moveMessages(time);
    const isIdle = next.action?.kind === "fire" && this.viewer.flights().every(flight => this.waits(flight));
    this.idle = isIdle ? this.idle + time : 0;
    const hurry = isIdle ? Math.min(Math.exp(this.idle / HURRY_FLIGHTS), this.duration(next.action) / TIMER_FLIGHTS_MIN) : 1;
    if (next.wait > time * hurry) return this.pass(time * hurry);
    this.pass(next.wait);
    // The messages keep their speed on the screen, even if many arrive at almost the same time.
    if (next.flight) this.moveMessages(time - next.wait);
    this.step();
  }

  // Goes to the next event, and lets it happen.
  step() {
    this.act(async () => {
      const next = this.next();
      if (!next) return this.explorer.tell(this.offer.failure ?? "Nothing happens by itself now: click a node.");
      this.pass(next.wait);
      const { flight, action } = next;
      if (action) return this.take(action.key);
      if (this.obstacle(flight)) return this.move(`l${flight.key}`);
      try {
        await this.take(flight.key);
      } catch (error) {
        if (error.status !== 409) throw error;
        // The model has dropped the message as obsolete, or withholds it for an assumption.
        if (!this.isOrdered) return this.move(`l${flight.key}`);
        this.refused.add(flight.id);
      }
    });
  }
}

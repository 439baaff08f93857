// Time, messages in flight and cut links: all that a play has and a model lacks. The timeline only
// decides which action of the model comes next. The server takes it.
//
// The unit of time is the *flight*, which a message needs to cross a link.

// The shortest timer lasts this many flights, so that a protocol with several rounds of messages
// finishes them before it times out.
const FLIGHTS_PER_TIMER = 12;
// While no message is in flight, time runs e times faster after each such span. So the wait for a
// timer grows only with the logarithm of its delay.
const HURRY_FLIGHTS = 0.7;
// However fast time runs, a timer can be seen for this long.
const TIMER_FLIGHTS_MIN = 0.25;
// The part of a link at which a partition stops a message.
const BLOCKED_AT = 0.5;
const LOG_LINES_MAX = 50;

// Asks the server. Returns null if it says that a step is not possible.
export async function ask(path, method = "GET") {
  const response = await fetch(`/play/${path}`, { method });
  if (response.status === 409) return null;
  if (!response.ok) throw new Error(await response.text());
  return response.json();
}

// One direction of a link. A counterexample may cut only one.
export const laneName = (from, to) => `${from}>${to}`;
export const violations = scene => scene.view.properties.filter(property => !property.holds).map(property => property.name);
const between = (least, most) => least + Math.random() * (most - least);
const isAlike = (one, other) =>
  one.from === other.from && one.to === other.to && one.label === other.label;

// The views of the server and the log are never changed, so the copies share them.
const copy = scene => ({
  ...scene,
  flights: scene.flights.map(flight => ({ ...flight })),
  timers: scene.timers.map(timer => ({ ...timer })),
  blockedLanes: new Set(scene.blockedLanes),
});

export class Timeline {
  // The scene after each move, and the index of the one from which the present scene has run on.
  frames = [];
  at = -1;
  // The time since a message was last in flight, as the viewer feels it.
  idle = 0;
  // The number of flights so far, which gives each an id.
  launched = 0;

  static async start(model) {
    return new Timeline(model, await ask(`start/${model}`, "POST"));
  }

  constructor(model, { view, sent, note, network, is_timed }) {
    this.model = model;
    this.note = note;
    this.network = network.kind;
    // True if the protocol guarantees nothing unless each timer fires in its time.
    this.isTimed = is_timed;
    this.scene = {
      view,
      flights: [],
      timers: [],
      blockedLanes: new Set(),
      log: [],
      clockMs: 0,
      shortestMs: Infinity,
    };
    this.setTimers([]);
    for (const message of sent) this.launch(message);
    this.commit(null, "");
  }

  // ---- The past ----

  // Records a move. The moves that were undone before it are forgotten.
  commit(move, sentence, node = null, events = []) {
    Object.assign(this.scene, { move, sentence, node, events });
    this.at += 1;
    this.frames.length = this.at;
    this.frames.push(copy(this.scene));
  }

  rewind(at) {
    this.at = Math.max(0, Math.min(at, this.frames.length - 1));
    this.scene = copy(this.frames[this.at]);
    this.idle = 0;
  }

  moves() {
    return this.frames.slice(1, this.at + 1).map(frame => frame.move);
  }

  // Makes those moves of another timeline that are possible here, and returns their number.
  async repeat(moves) {
    const before = this.at;
    for (const move of moves) {
      const { flights } = this.scene;
      // In another model a message may differ in a detail, such as the value that a client writes.
      const flight =
        flights.find(flight => flight.key === move.key) ??
        (move.message && flights.findLast(flight => isAlike(flight, move.message)));
      if (move.type === "take") await this.take(flight?.key ?? move.key, move.coin, flight);
      if (move.type === "drop" && flight && this.network !== "ordered") this.drop(flight);
      if (move.type === "duplicate" && flight && this.network === "repeating")
        this.duplicate(flight);
      if (move.type === "link" && Math.max(...move.ends) < this.scene.view.nodes.length)
        this.toggleLink(...move.ends);
      if (move.type === "network") this.setNetwork(move.blocked, move.loses, move.sentence);
    }
    return this.at - before;
  }

  // ---- Moves ----

  // Takes an action of the model, which may be the delivery of `flight`. Returns false if it is not
  // possible.
  async take(key, coin = Math.floor(between(0, 2 ** 30)), flight = undefined) {
    const { scene } = this;
    const step = await ask(`step/${this.model}/${scene.view.position}/${key}/${coin}`, "POST");
    if (!step) return false;
    // The frames of one position share their view, since idle heartbeats may go on for hours.
    if (step.view.position !== scene.view.position) scene.view = step.view;
    this.remove(flight);
    for (const lost of step.lost) this.remove(scene.flights.findLast(flight => flight.key === lost));
    for (const message of step.sent) this.launch(message);
    this.setTimers([key, ...step.set]);
    const lines = step.events.map(event => ({
      node: step.node,
      text: event.text,
      kind: event.is_answer ? "reply" : "event",
    }));
    if (step.call) lines.unshift({ node: step.node, text: step.call, kind: "call" });
    // Once a client waits for replies, other events would only push those out of sight.
    const log = [...scene.log, ...lines];
    const hasReplies = log.some(line => line.kind === "reply") || scene.view.waits_at.length > 0;
    scene.log = log.filter(line => !hasReplies || line.kind !== "event").slice(-LOG_LINES_MAX);
    this.commit(
      { type: "take", key, coin, message: flight },
      step.sentence,
      step.node,
      step.events,
    );
    return true;
  }

  deliver(flight) {
    return this.take(flight.key, undefined, flight);
  }

  drop(flight, fate = "is lost") {
    this.remove(flight);
    this.commit(
      { type: "drop", key: flight.key, message: flight },
      `${flight.label} from n${flight.from} to n${flight.to} ${fate}`,
    );
  }

  duplicate(flight) {
    this.launch(flight);
    this.commit(
      { type: "duplicate", key: flight.key, message: flight },
      `${flight.label} from n${flight.from} to n${flight.to} is duplicated`,
    );
  }

  toggleLink(one, other) {
    const { blockedLanes } = this.scene;
    const lanes = [laneName(one, other), laneName(other, one)];
    const heals = lanes.some(lane => blockedLanes.has(lane));
    for (const lane of lanes) {
      if (heals) blockedLanes.delete(lane);
      else blockedLanes.add(lane);
    }
    this.commit(
      { type: "link", ends: [one, other] },
      `the link between n${one} and n${other} ${heals ? "heals" : "is cut"}`,
    );
  }

  // Cuts just the `blocked` directions, each a sender and a receiver. If it `loses`, the network
  // also drops all messages in flight.
  setNetwork(blocked, loses, sentence) {
    this.scene.blockedLanes = new Set(blocked.map(ends => laneName(...ends)));
    if (loses && this.network !== "ordered") this.scene.flights = [];
    this.commit({ type: "network", blocked, loses, sentence }, sentence);
  }

  launch(message) {
    // Unequal speeds reorder the messages a little.
    const pace = this.network === "ordered" ? 1 : between(0.9, 1.1);
    this.launched += 1;
    this.scene.flights.push({ ...message, id: this.launched, progress: 0, pace });
  }

  remove(flight) {
    this.scene.flights = this.scene.flights.filter(other => other.id !== flight?.id);
  }

  // Makes the timers those of the view. A timer runs on, unless its key is among the `restarted`.
  setTimers(restarted) {
    const { scene } = this;
    const running = scene.timers.filter(timer => !restarted.includes(timer.key));
    const started = timer => ({
      ...timer,
      delayMs: between(timer.least_ms, timer.most_ms),
      left: 1,
    });
    const timers = scene.view.actions.filter(action => action.kind === "fire");
    scene.timers = timers.map(timer => running.find(other => other.key === timer.key) ?? started(timer));
    // A timer without a delay means "at once", and says nothing about the speed of the network.
    const delays = timers.map(timer => timer.least_ms).filter(delay => delay > 0);
    scene.shortestMs = Math.min(scene.shortestMs, ...delays);
  }

  // ---- Time ----

  isBlocked(message) {
    return !message.is_notice && this.scene.blockedLanes.has(laneName(message.from, message.to));
  }

  // The reason why a message cannot be delivered now, or null.
  obstacle(flight) {
    const { view, flights } = this.scene;
    const { status } = view.nodes[flight.to];
    if (this.isBlocked(flight)) return "the link is cut";
    if (status === "down") return `n${flight.to} is down`;
    if (status === "byzantine") return `n${flight.to} is Byzantine, and has read it already`;
    const first = flights.find(other => other.from === flight.from && other.to === flight.to);
    if (this.network === "ordered" && first !== flight) return "an earlier message is ahead of it";
    return flight.refusedAt === view.position ? "the model does not allow it" : null;
  }

  // An ordered link loses no message by itself, so there a message waits until it can go on.
  waits(flight) {
    return (
      this.network === "ordered" &&
      this.scene.view.nodes[flight.to].status !== "byzantine" &&
      this.obstacle(flight) !== null
    );
  }

  end(flight) {
    return this.isBlocked(flight) ? Math.max(BLOCKED_AT, flight.progress) : 1;
  }

  flightMs() {
    return Number.isFinite(this.scene.shortestMs) ? this.scene.shortestMs / FLIGHTS_PER_TIMER : 1;
  }

  duration(timer) {
    return Math.max(timer.delayMs / this.flightMs(), TIMER_FLIGHTS_MIN);
  }

  // The next arrival or timer, with the time until it is due. Arrivals come first among equals.
  next() {
    const { flights, timers } = this.scene;
    const arrivals = flights
      .filter(flight => !this.waits(flight))
      .map(flight => ({ flight, wait: (this.end(flight) - flight.progress) / flight.pace }));
    const firings = timers.map(timer => ({ timer, wait: timer.left * this.duration(timer) }));
    return [...arrivals, ...firings].reduce(
      (first, next) => (first && first.wait <= next.wait ? first : next),
      null,
    );
  }

  moveMessages(time) {
    for (const flight of this.scene.flights)
      flight.progress = Math.min(this.end(flight), flight.progress + time * flight.pace);
  }

  pass(time) {
    this.moveMessages(time);
    for (const timer of this.scene.timers)
      timer.left = Math.max(0, timer.left - time / this.duration(timer));
    this.scene.clockMs += time * this.flightMs();
  }

  // Lets the viewer's time pass, but not beyond the next event. Returns true if that is due.
  advance(time) {
    const next = this.next();
    if (!next) {
      this.moveMessages(time);
      return false;
    }
    const isIdle = this.scene.flights.every(flight => this.waits(flight));
    this.idle = isIdle ? this.idle + time : 0;
    const hurry = isIdle
      ? Math.min(Math.exp(this.idle / HURRY_FLIGHTS), this.duration(next.timer) / TIMER_FLIGHTS_MIN)
      : 1;
    const isDue = next.wait <= time * hurry;
    this.pass(isDue ? next.wait : time * hurry);
    // The messages keep their speed on the screen, even if many arrive at almost the same time.
    if (isDue && next.flight) this.moveMessages(time - next.wait);
    return isDue;
  }

  // Goes to the next event, and lets it happen.
  async step() {
    const next = this.next();
    if (!next) return;
    this.pass(next.wait);
    const { flight, timer } = next;
    if (timer) return this.take(timer.key);
    if (this.scene.view.nodes[flight.to].status === "byzantine")
      return this.drop(flight, "is read by the adversary");
    const obstacle = this.obstacle(flight);
    if (obstacle) return this.drop(flight, `is lost: ${obstacle}`);
    if (await this.deliver(flight)) return;
    if (this.network === "ordered") flight.refusedAt = this.scene.view.position;
    else this.drop(flight, "can have no effect");
  }
}

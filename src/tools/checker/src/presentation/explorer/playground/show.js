// "Show me": a timeline whose next move comes from a counterexample, until the viewer takes over.
//
// `scene.cue` is the number of the show's steps that have been taken, or null after any other move.
// It is part of the scene, so to undo that move returns to the show.

import { Timeline, ask } from "./timeline.js";

// The time, in flights, for which a step can be seen before the next one.
const STEP_FLIGHTS = 1.3;
// The same for a routine step, such as one of the many heartbeats of a timed cluster.
const ROUTINE_FLIGHTS = 0.3;
// A remark adds the time to read it.
const LETTERS_PER_FLIGHT = 30;
// The part of a link at which a message waits until the counterexample delivers it.
const WAITS_AT = 0.3;

export class Show extends Timeline {
  // True while a move is a step of the show.
  isPerforming = false;

  static async start(model) {
    return new Show(model, await ask(`show/${model}`, "POST"));
  }

  constructor(model, beginning) {
    super(model, beginning);
    this.steps = beginning.show.steps;
    this.ending = beginning.show.ending;
    this.narration = beginning.narration;
    this.scene.cue = this.frames[0].cue = 0;
  }

  get isOnScript() {
    return this.scene.cue !== null;
  }

  // The step that has led to the scene, and the one that comes next. Either may be undefined.
  get last() {
    return this.isOnScript ? this.steps[this.scene.cue - 1] : undefined;
  }

  get upcoming() {
    return this.isOnScript ? this.steps[this.scene.cue] : undefined;
  }

  commit(...move) {
    const { scene } = this;
    scene.cue = this.isPerforming ? scene.cue + 1 : null;
    scene.shown = 0;
    // A timed cluster loses a message at once if its link is cut, and never delivers it later.
    if (this.isPerforming && this.isTimed)
      scene.flights = scene.flights.filter(flight => !this.isBlocked(flight) || flight.progress < WAITS_AT);
    // A message that the rest of the show never delivers stays in flight, but is drawn faintly.
    const awaited = this.isPerforming && new Set(this.steps.slice(scene.cue).map(step => step.key));
    for (const flight of scene.flights) flight.isIdle = awaited && !awaited.has(flight.key);
    super.commit(...move);
  }

  // Takes the steps of the show until `count` are taken, or all.
  async skipTo(count = Infinity) {
    while (this.upcoming && this.scene.cue < count) await this.step();
  }

  // The message that the next step delivers. If it has arrived before, the network repeats it.
  awaitedFlight() {
    const { message } = this.upcoming;
    if (!message) return undefined;
    const find = () => this.scene.flights.find(flight => flight.key === message.key);
    if (!find()) this.launch(message);
    return find();
  }

  next() {
    return this.upcoming ?? super.next();
  }

  end(flight) {
    return this.upcoming ? Math.max(WAITS_AT, flight.progress) : super.end(flight);
  }

  // A counterexample has an order, but no times. So its next step is due once the last is read.
  advance(time) {
    if (!this.upcoming) return super.advance(time);
    const { scene } = this;
    const words = this.last ? [...this.last.remarks, ...this.last.mistake].join("") : "";
    const span = this.last?.is_routine && this.upcoming.is_routine ? ROUTINE_FLIGHTS : STEP_FLIGHTS;
    const left = span + words.length / LETTERS_PER_FLIGHT - (scene.shown ?? 0);
    scene.shown = (scene.shown ?? 0) + time;
    this.moveMessages(time);
    if (left > span) return false;
    const share = time < left ? time / left : 1;
    const flight = this.awaitedFlight();
    if (flight) flight.progress += (1 - flight.progress) * share;
    const timer = scene.timers.find(timer => timer.key === this.upcoming.key);
    if (timer) timer.left -= timer.left * share;
    return share === 1;
  }

  async step() {
    if (!this.upcoming) return super.step();
    const { key, coin, blocked, loses, sentence } = this.upcoming;
    const flight = this.awaitedFlight();
    this.moveMessages(STEP_FLIGHTS);
    this.isPerforming = true;
    try {
      if (blocked) this.setNetwork(blocked, loses, sentence);
      else if (!key) this.commit({ type: "tick" }, sentence);
      else if (!(await this.take(key, coin, flight))) throw new Error(`cannot take “${sentence}”`);
    } finally {
      this.isPerforming = false;
    }
  }
}

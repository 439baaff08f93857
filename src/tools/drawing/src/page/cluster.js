
// The cluster after a step: the nodes on a ring with the messages in flight, and their states.
//
// A *scene* has the `nodes`, the `flights` (one for each copy of a message), the `blocked` directions
// of links, and the frame that has last `answered` a client. The `progress` of a flight, from 0 to 1, belongs to the animation.

// Lengths are in pixels.
const NODE_RADIUS = 30;
const LANE_OFFSET = 7;
const MESSAGE_SPACING = 16;
const TIMER_RADII = [25.5, 29, 32.5];
// A longer role does not fit into a node's disc.
const ROLE_LETTERS_MAX = 11;
// Hues are handed out in this order, so the first few differ most.
const HUES = [255, 70, 150, 325, 200, 30, 290, 115];

const laneName = ({ from, to }) => `${from}>${to}`;
const isAnswer = ([kind]) => kind !== "report";

// The scene after a frame: see frames.rs.
function sceneAfter(before, frame, messages) {
  const nodes = [...before.nodes];
  for (const view of frame.views ?? []) nodes[view.node] = { kind: "", ...view };
  let flights = frame.clears ? [] : [...before.flights];
  const remove = at => at >= 0 && flights.splice(at, 1);
  remove(flights.findIndex(({ key }) => key === frame.received));
  flights.push(...frame.sent.map((key, at) => ({ ...messages[key], key, id: `${frame.id}/${at}` })));
  for (const lost of frame.dropped ?? []) remove(flights.findLastIndex(({ key }) => key === lost));
  flights = flights.filter(({ to }) => to < nodes.length);
  const lanes = frame.blocked?.map(([from, to]) => laneName({ from, to }));
  const answered = frame.events?.some(isAnswer) ? frame : before.answered;
  return { nodes, flights, answered, blocked: lanes ? new Set(lanes) : before.blocked };
}

// Returns a function that gives each name a hue of its own, for as long as the hues last.
function palette() {
  const names = [];
  return name => {
    if (!names.includes(name)) names.push(name);
    return HUES[names.indexOf(name) % HUES.length];
  };
}

class Cluster {
  hues = { role: palette(), message: palette(), timer: palette() };
  messages = new Map();
  // The handlers of clicks, where the reader can take over: `node(index, button)`,
  // `link(one, other)` and `message(flight, button)`.
  on = null;

  constructor(root, names) {
    this.stage = one(".stage", root);
    this.table = one(".nodes", root);
    this.names = names;
    this.discs = names.map((name, index) => this.makeDisc(name, index));
    this.links = names.flatMap((_, to) => names.slice(0, to).map((_, from) => this.makeLink(from, to)));
    this.bubble = one(".bubble", root);
    this.stage.replaceChildren(...this.links.map(link => link.button), ...this.discs);
    this.arrange();
  }

  makeDisc(name, index) {
    const disc = element("button", { className: "disc", id: `n${index}` });
    const circles = TIMER_RADII.map(radius => `<circle r="${radius}" pathLength="1"/>`);
    disc.innerHTML = `<svg viewBox="-35 -35 70 70" aria-hidden="true">${circles.join("")}</svg>`;
    disc.append(element("b", {}, name), element("small"));
    disc.onclick = () => this.on?.node(index, disc);
    return disc;
  }

  makeLink(from, to) {
    const button = element("button", { className: "link", id: `link-${from}-${to}` });
    button.ariaLabel = `Cut the link between ${this.names[from]} and ${this.names[to]}`;
    button.onclick = () => this.on?.link(from, to);
    return { from, to, button };
  }

  // Puts the nodes on a ring that fills the stage, and that has no node at its very bottom.
  arrange() {
    const { clientWidth: width, clientHeight: height } = this.stage, count = this.discs.length;
    const angles = this.discs.map((_, at) => (2 * Math.PI * (count % 2 ? at : at - 0.5)) / count);
    const spread = (values, size, margin) => {
      const least = Math.min(...values), range = Math.max(...values) - least;
      const scaled = value => margin + ((value - least) / range) * (size - 2 * margin);
      return values.map(value => (range < 0.01 ? size / 2 : scaled(value)));
    };
    const xs = spread(angles.map(Math.sin), width, Math.max(NODE_RADIUS + 14, width / 7));
    const ys = spread(angles.map(angle => -Math.cos(angle)), height, NODE_RADIUS + 6);
    this.spots = xs.map((x, at) => ({ x, y: ys[at] }));
    const place = (target, { x, y }) => Object.assign(target.style, { left: `${x}px`, top: `${y}px` });
    this.discs.forEach((disc, at) => place(disc, this.spots[at]));
    for (const { from, to, button } of this.links) {
      const { length, along } = this.course(from, to);
      place(button, { x: (xs[from] + xs[to]) / 2, y: (ys[from] + ys[to]) / 2 });
      button.style.width = `${length - 2 * NODE_RADIUS}px`;
      button.style.rotate = `${Math.atan2(along.y, along.x)}rad`;
    }
  }

  course(from, to) {
    const x = this.spots[to].x - this.spots[from].x, y = this.spots[to].y - this.spots[from].y;
    const length = Math.hypot(x, y) || 1;
    return { length, along: { x: x / length, y: y / length } };
  }

  // Draws what changes with a step. `isMistake` marks the node that has acted in that `frame`.
  drawState(scene, frame, isMistake) {
    const cards = scene.nodes.map((node, index) => {
      const view = element("div", { className: "state_view", innerHTML: node.html });
      const status = { up: "", down: "down", byzantine: "Byzantine" }[node.status];
      const name = this.names[index], disc = this.discs[index];
      // A caption usually begins with the node's role, so nodes in one role get one colour.
      const role = one("em", view)?.textContent.match(/^[a-z-]{4,}(?=,|$| of | in )/i)?.[0];
      const fits = words => words && words.length <= ROLE_LETTERS_MAX;
      disc.style.setProperty("--hue", this.hues.role(role ?? node.kind));
      one("small", disc).textContent = [status, node.kind, role].find(fits) ?? "";
      disc.ariaLabel = [name, node.kind, status, role].filter(Boolean).join(", ");
      const heading = element("h3", {}, name, " ", element("small", {}, node.kind), " ", element("mark", {}, status));
      const card = element("div", { id: `state-${index}` }, heading, view);
      for (const part of [disc, card]) {
        part.dataset.status = node.status;
        part.dataset.acts = frame.node !== index ? "" : isMistake ? "wrongly" : "yes";
      }
      return card;
    });
    this.table.replaceChildren(...this.logs(cards), ...cards);
    // A log changes at its end.
    for (const log of all(".logs", this.table)) log.scrollLeft = log.scrollWidth;
    for (const { from, to, button } of this.links) {
      const [forth, back] = [{ from, to }, { from: to, to: from }].map(lane => scene.blocked.has(laneName(lane)));
      button.ariaPressed = forth || back;
      // The arrow points in the direction that still works.
      button.dataset.sign = forth === back ? "✕" : forth ? "←" : "→";
    }
    const line = ({ id, node }, [kind, text]) =>
      element("div", { className: `event ${kind}` }, `${this.names[node]} ⇒ ${text}`, id === frame.id ? "" : ` (step ${id})`);
    const { answered } = scene, report = answered !== frame && frame.events?.at(-1);
    this.bubble.replaceChildren(answered ? line(answered, answered.events.find(isAnswer)) : "", report ? line(frame, report) : "");
  }

  // Moves the rows that are logs out of the cards, and into tables with a column for each index.
  logs(cards) {
    const labelOf = row => row.firstChild.textContent;
    const rows = cards.map(card => all(".state_view p", card));
    const labels = new Set(rows.flat().filter(row => one("[data-i]", row)).map(labelOf));
    return [...labels].map(label => {
      const logs = rows.map(own => own.find(row => labelOf(row) === label));
      const tiles = logs.flatMap(log => (log ? all("[data-i]", log) : []));
      const indices = [...new Set(tiles.map(tile => tile.dataset.i))].sort((a, b) => a - b);
      const head = element("tr", {}, ...[label, ...indices].map(text => element("th", {}, text)));
      const lines = logs.flatMap((log, node) => {
        if (!log) return [];
        const cells = indices.map(index => element("td", {}, one(`[data-i="${index}"]`, log) ?? ""));
        log.remove();
        return element("tr", {}, element("th", {}, this.names[node]), ...cells);
      });
      return element("div", { className: "logs state_view" }, element("table", {}, head, ...lines));
    });
  }

  // Draws what changes with time. A flight is `{ ...message, id, progress, isIdle }`, and a timer
  // `{ node, label, left }`.
  drawMotion(flights, timers) {
    for (const [node, disc] of this.discs.entries()) {
      const own = timers.filter(timer => timer.node === node);
      for (const [at, circle] of all("circle", disc).entries()) {
        circle.style.strokeDasharray = `${own[at]?.left ?? 0} 1`;
        if (own[at]) circle.style.setProperty("--hue", this.hues.timer(own[at].label));
      }
    }
    const names = new Set(flights.map(flight => flight.id + flight.key));
    for (const [name, button] of this.messages) {
      if (names.has(name)) continue;
      button.remove();
      this.messages.delete(name);
    }
    const lanes = [...Map.groupBy(flights, laneName).values()];
    this.drawLabels(lanes.flatMap(lane => this.drawLane(lane)));
  }

  // Draws the messages in one direction of a link, and returns their buttons with their spots. They
  // keep apart, so that each can be clicked.
  drawLane(flights) {
    const { start, along, length } = this.lane(flights[0]);
    const spacing = Math.min(MESSAGE_SPACING, length / flights.length);
    const rearFirst = flights.toReversed().sort((a, b) => a.progress - b.progress);
    let distance = -spacing;
    return rearFirst.map((flight, at) => {
      const room = length - (flights.length - 1 - at) * spacing;
      distance = Math.min(Math.max(flight.progress * length, distance + spacing), room);
      const x = start.x + along.x * distance, y = start.y + along.y * distance;
      const button = this.messages.get(flight.id + flight.key) ?? this.makeMessage(flight, along);
      button.style.translate = `${x}px ${y}px`;
      button.classList.toggle("idle", flight.isIdle);
      return { button, x, y, isIdle: flight.isIdle };
    });
  }

  // A label that would cover a message, a node or an earlier label shows only under the pointer.
  drawLabels(messages) {
    const around = ({ x, y }, radius) => new DOMRect(x - radius, y - radius, 2 * radius, 2 * radius);
    const taken = [
      ...messages.filter(message => !message.isIdle).map(message => around(message, 4)),
      ...this.spots.map(spot => around(spot, NODE_RADIUS / 2)),
    ];
    for (const { button, x, y, isIdle } of messages) {
      const box = new DOMRect(x + button.box.x, y + button.box.y, button.box.width, button.box.height);
      const meets = other =>
        other.left < box.right && box.left < other.right && other.top < box.bottom && box.top < other.bottom;
      const isHidden = isIdle || box.left < 0 || box.right > this.stage.clientWidth || taken.some(meets);
      button.classList.toggle("crowded", isHidden);
      if (!isHidden) taken.push(box);
    }
  }

  // The line on which messages fly. One that a node sends to itself passes by that node.
  lane({ from, to }) {
    const { x, y } = this.spots[from];
    if (from === to) return { start: { x: x + NODE_RADIUS + 4, y: y - 20 }, along: { x: 0, y: 1 }, length: 40 };
    const { length, along } = this.course(from, to), skipped = NODE_RADIUS + 10;
    const start = {
      x: x + along.x * skipped - along.y * LANE_OFFSET,
      y: y + along.y * skipped + along.x * LANE_OFFSET,
    };
    return { start, along, length: length - skipped - NODE_RADIUS };
  }

  makeMessage(flight, along) {
    // The innermost variants say most about a nested message.
    const label = element("span", {}, flight.label.split(":").slice(-2).join(":"));
    const ariaLabel = `${flight.label} from ${this.names[flight.from]} to ${this.names[flight.to]}`;
    const button = element("button", { className: "message", ariaLabel, title: flight.text }, label);
    // A moving message would be gone from under the pointer before the click ends.
    button.onpointerdown = button.onclick = () => this.on?.message(flight, button);
    button.style.setProperty("--hue", this.hues.message(flight.label));
    button.style.setProperty("--heading", `${Math.atan2(along.y, along.x)}rad`);
    // The label stands on the outer side of the lane.
    const isLevel = Math.abs(along.y) < 0.35;
    button.dataset.side = isLevel ? (along.x > 0 ? "below" : "above") : along.y > 0 ? "left" : "right";
    this.stage.append(button);
    // The label is measured once, since to measure in each frame would force a layout.
    const centre = button.offsetWidth / 2;
    button.box = new DOMRect(label.offsetLeft - centre, label.offsetTop - centre, label.offsetWidth, label.offsetHeight);
    this.messages.set(flight.id + flight.key, button);
    return button;
  }
}

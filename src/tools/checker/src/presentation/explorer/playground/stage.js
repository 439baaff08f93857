// Draws a scene: the nodes on a ring, the links between them, and the messages in flight.

import { laneName } from "./timeline.js";

// All lengths are in pixels.
const NODE_RADIUS = 42;
const MARGIN = 12;
// The two directions of a link are this far from its middle.
const LANE = 9;
const MESSAGE_SPACING = 22;
const DOT_RADIUS = 5;
const RING_RADII = [34, 38.5, 43];
// A longer role does not fit into a node's disc.
const ROLE_LETTERS_MAX = 11;
// Hues are handed out in this order, so the first few differ most.
const HUES = [255, 70, 150, 325, 200, 30, 290, 115];

export const one = selector => document.querySelector(selector);

export function element(tag, properties, ...children) {
  const made = Object.assign(document.createElement(tag), properties);
  made.append(...children);
  return made;
}

// Returns a function that gives each name a hue of its own, for as long as the hues last.
function palette() {
  const names = [];
  return name => {
    if (!names.includes(name)) names.push(name);
    return HUES[names.indexOf(name) % HUES.length];
  };
}

// All stages share these, so that no colour changes when a bug is switched on or off.
const hues = { role: palette(), message: palette(), timer: palette() };

function place(target, { x, y }) {
  target.style.left = `${x}px`;
  target.style.top = `${y}px`;
}

const shortened = (text, length) => (text.length > length ? `${text.slice(0, length - 1)}…` : text);
// The innermost variants say most about a nested message.
const shortLabel = label => shortened(label.split(":").slice(-2).join(":"), 24);

// The centres of the nodes, and the side on which each has its card. The ring is turned so that no
// node is at its very bottom, and every card has room beside its node.
function ring(count, width, height) {
  const card = {
    width: Math.min(count <= 2 ? 280 : 216, width / 4),
    height: height / Math.max(count - 1, 3),
  };
  if (count === 1) {
    return {
      card: { width: width * 0.6, height: height - 4 * MARGIN },
      spots: [{ x: width * 0.2, y: height / 2, side: "right" }],
    };
  }
  const isOdd = count % 2 === 1;
  const angles = Array.from(
    { length: count },
    (_, at) => (2 * Math.PI * (isOdd ? at : at - 0.5)) / count,
  );
  const points = angles.map(angle => ({ x: Math.sin(angle), y: -Math.cos(angle) }));
  const widest = Math.max(...points.map(point => point.x));
  const highest = Math.min(...points.map(point => point.y));
  const lowest = Math.max(...points.map(point => point.y));
  const top = MARGIN + card.height / 2;
  const bottom = height - top;
  const reach = width / 2 - card.width - NODE_RADIUS - 2 * MARGIN;
  const spots = points.map(({ x, y }) => ({
    x: width / 2 + (reach * x) / widest,
    y: count === 2 ? height / 2 : top + ((bottom - top) * (y - highest)) / (lowest - highest),
    side: x < -0.01 ? "left" : "right",
  }));
  // In a large ring the links leave the top node at a flat angle, and its card must clear them.
  if (isOdd && count > 3) spots[0].side = "top";
  return { card, spots };
}

export class Stage {
  // `on` has the handlers of clicks: `node(index, button)`, `link(one, other)` and
  // `message(id, button)`.
  constructor(count, on) {
    this.on = on;
    this.messages = new Map();
    this.nodes = Array.from({ length: count }, (_, index) => this.makeNode(index));
    this.links = this.nodes.flatMap((_, to) =>
      Array.from({ length: to }, (_, from) => this.makeLink(from, to)),
    );
    one("#nodes").replaceChildren(...this.nodes.map(node => node.box));
    one("#links").replaceChildren(...this.links.map(link => link.button));
    one("#messages").replaceChildren();
    this.arrange();
  }

  makeNode(index) {
    const button = element("button", { className: "disc", ariaHasPopup: "dialog" });
    const circles = RING_RADII.map(radius => `<circle r="${radius}" pathLength="1"/>`);
    const rings = `<svg viewBox="-46 -46 92 92" aria-hidden="true">${circles.join("")}</svg>`;
    button.innerHTML = `${rings}<b>n${index}</b><small></small>`;
    const card = element("div", { className: "card" });
    const bubble = element("p", { className: "bubble" });
    button.onclick = card.onclick = () => this.on.node(index, button);
    const box = element("div", { className: "member", id: `n${index}` }, button, card, bubble);
    return { box, button, card, bubble, rings: [...button.querySelectorAll("circle")] };
  }

  makeLink(from, to) {
    const onclick = () => this.on.link(from, to);
    const ariaLabel = `Cut the link between n${from} and n${to}`;
    return {
      from,
      to,
      button: element("button", {
        className: "link",
        id: `link-${from}-${to}`,
        ariaLabel,
        onclick,
      }),
    };
  }

  arrange() {
    const stage = one("#stage");
    const { card, spots } = ring(this.nodes.length, stage.clientWidth, stage.clientHeight);
    this.spots = spots;
    stage.style.setProperty("--card-width", `${card.width}px`);
    stage.style.setProperty("--card-height", `${card.height}px`);
    for (const [index, { box }] of this.nodes.entries()) {
      place(box, spots[index]);
      box.dataset.side = spots[index].side;
    }
    for (const { from, to, button } of this.links) {
      const { length, along } = this.course(from, to);
      place(button, { x: (spots[from].x + spots[to].x) / 2, y: (spots[from].y + spots[to].y) / 2 });
      button.style.width = `${length - 2 * NODE_RADIUS}px`;
      button.style.rotate = `${Math.atan2(along.y, along.x)}rad`;
    }
  }

  course(from, to) {
    const x = this.spots[to].x - this.spots[from].x;
    const y = this.spots[to].y - this.spots[from].y;
    const length = Math.hypot(x, y);
    return { length, along: { x: x / length, y: y / length } };
  }

  // Draws what changes with a move. `verdict` marks the node that has acted: as "mistake" or
  // "correction".
  drawState(scene, verdict = "") {
    for (const [index, node] of scene.view.nodes.entries()) {
      const { box, button, card, bubble } = this.nodes[index];
      const content = element("div", { className: "state_view", innerHTML: node.state_view });
      const timers = scene.timers
        .filter(timer => timer.node === index)
        .map(timer => this.timerName(timer));
      const status = { up: "", down: "down", byzantine: "Byzantine" }[node.status];
      const heading = element(
        "h3",
        {},
        `n${index} `,
        element("small", {}, node.kind),
        element("mark", {}, status),
        ...timers.slice(0, RING_RADII.length),
      );
      card.replaceChildren(
        heading,
        content,
      );
      // A caption usually begins with the node's role, so nodes in one role get one colour.
      const role = content
        .querySelector("em")
        ?.textContent.match(/^[a-z-]{4,}(?=,|$| of | in )/i)?.[0];
      if (node.status === "up")
        box.style.setProperty("--hue", hues.role(role ?? node.kind ?? ""));
      const fits = words => words && words.length <= ROLE_LETTERS_MAX;
      button.querySelector("small").textContent = [node.kind, role].find(fits) ?? "";
      box.dataset.verdict = scene.node === index ? verdict : "";
      box.dataset.status = node.status;
      box.classList.toggle("acts", scene.node === index);
      button.ariaLabel = [`n${index}`, node.kind, status, role].filter(Boolean).join(", ");
      if (scene.node === index && scene.events.length > 0) {
        const answer = scene.events.find(event => event.is_answer);
        bubble.textContent = answer
          ? shortened(answer.text, 30)
          : shortLabel(scene.events.at(-1).label);
        bubble.classList.toggle("reply", answer !== undefined);
        bubble.animate({ opacity: [0, 1, 1, 0], offset: [0, 0.04, 0.85, 1] }, 3000);
      }
    }
    for (const { from, to, button } of this.links) {
      const [forth, back] = [laneName(from, to), laneName(to, from)].map(lane => scene.blockedLanes.has(lane));
      button.ariaPressed = forth || back;
      // The arrow points in the direction that still works.
      button.dataset.sign = forth === back ? "✕" : forth ? "←" : "→";
    }
  }

  timerName(timer) {
    const name = element(
      "span",
      { className: "timer", title: `Timer: ${timer.text}` },
      shortLabel(timer.label),
    );
    name.style.setProperty("--hue", hues.timer(timer.label));
    return name;
  }

  // Draws what changes with time.
  drawMotion(scene) {
    for (const [index, { rings }] of this.nodes.entries()) {
      const timers = scene.timers.filter(timer => timer.node === index);
      for (const [at, circle] of rings.entries()) {
        circle.style.strokeDasharray = `${timers[at]?.left ?? 0} 1`;
        if (timers[at]) circle.style.setProperty("--hue", hues.timer(timers[at].label));
      }
    }
    for (const [id, button] of this.messages) {
      if (scene.flights.some(flight => flight.id === id)) continue;
      button.remove();
      this.messages.delete(id);
    }
    const lanes = Map.groupBy(scene.flights, flight => laneName(flight.from, flight.to));
    this.drawLabels([...lanes.values()].flatMap(lane => this.drawLane(lane)));
  }

  // Draws the messages in one direction of a link, and returns their buttons with their spots. They
  // keep apart, so that each can be clicked.
  drawLane(flights) {
    const { from, to } = flights[0];
    const { start, along, length } = this.lane(from, to);
    const spacing = Math.min(MESSAGE_SPACING, length / flights.length);
    const rearFirst = flights.toSorted(
      (one, other) => one.progress - other.progress || other.id - one.id,
    );
    let distance = -spacing;
    return rearFirst.map((flight, at) => {
      const room = length - (flights.length - 1 - at) * spacing;
      distance = Math.min(Math.max(flight.progress * length, distance + spacing), room);
      const x = start.x + along.x * distance;
      const y = start.y + along.y * distance;
      const button = this.messages.get(flight.id) ?? this.makeMessage(flight, along);
      button.style.translate = `${x}px ${y}px`;
      button.classList.toggle("idle", flight.isIdle === true);
      return { button, x, y, isIdle: flight.isIdle };
    });
  }

  // A label that would cover a message, a node or an earlier label shows only under the pointer.
  drawLabels(messages) {
    const around = ({ x, y }, radius) => ({
      left: x - radius,
      right: x + radius,
      top: y - radius,
      bottom: y + radius,
    });
    const taken = [
      ...messages.filter(message => !message.isIdle).map(message => around(message, DOT_RADIUS)),
      ...this.spots.map(spot => around(spot, NODE_RADIUS / 2)),
    ];
    for (const { button, x, y, isIdle } of messages) {
      const { left, top, width, height } = button.label;
      const label = {
        left: x + left,
        right: x + left + width,
        top: y + top,
        bottom: y + top + height,
      };
      const covers = taken.some(
        other =>
          other.left < label.right &&
          label.left < other.right &&
          other.top < label.bottom &&
          label.top < other.bottom,
      );
      button.classList.toggle("crowded", Boolean(covers || isIdle));
      if (!covers && !isIdle) taken.push(label);
    }
  }

  // The line on which messages fly. One that a node sends to itself passes by that node.
  lane(from, to) {
    const { x, y } = this.spots[from];
    if (from === to)
      return { start: { x: x + 30, y: y - NODE_RADIUS - 10 }, along: { x: -1, y: 0 }, length: 60 };
    const { length, along } = this.course(from, to);
    const skipped = NODE_RADIUS + 16;
    const start = {
      x: x + along.x * skipped - along.y * LANE,
      y: y + along.y * skipped + along.x * LANE,
    };
    return { start, along, length: length - skipped - NODE_RADIUS };
  }

  makeMessage(flight, along) {
    const label = element("span", {}, shortLabel(flight.label));
    const ariaLabel = `${flight.label} from n${flight.from} to n${flight.to}`;
    const button = element(
      "button",
      { className: "message", ariaLabel, ariaHasPopup: "dialog" },
      label,
    );
    // A moving message would be gone from under the pointer before the click ends.
    button.onpointerdown = button.onclick = () => this.on.message(flight.id, button);
    button.style.setProperty("--hue", hues.message(flight.label));
    button.style.setProperty("--heading", `${Math.atan2(along.y, along.x)}rad`);
    // The label stands on the outer side of the lane.
    const isLevel = Math.abs(along.y) < 0.35;
    button.dataset.side = isLevel
      ? along.x > 0
        ? "below"
        : "above"
      : along.y > 0
        ? "left"
        : "right";
    one("#messages").append(button);
    // The label is measured once, since to measure in each frame would force a layout.
    const centre = button.offsetWidth / 2;
    button.label = {
      left: label.offsetLeft - centre,
      top: label.offsetTop - centre,
      width: label.offsetWidth,
      height: label.offsetHeight,
    };
    this.messages.set(flight.id, button);
    return button;
  }
}

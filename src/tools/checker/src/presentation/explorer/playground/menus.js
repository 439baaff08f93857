// The menus of a node and of a message. Each choice is a move of the timeline, which `act` makes.

import { element, one } from "./stage.js";
import { ask } from "./timeline.js";

const GAP = 8;
const menu = one("#menu");
// The button whose menu is open.
let owner = null;

export const isMenuOpen = () => !menu.hidden;

export function closeMenu() {
  if (menu.matches(":has(:focus-visible)")) owner.focus();
  menu.hidden = true;
  owner?.classList.remove("chosen");
  owner = null;
}

// Opens the menu beside a button, towards the middle of the stage.
function open(button, title, ...content) {
  closeMenu();
  owner = button;
  owner.classList.add("chosen");
  menu.replaceChildren(element("h3", { id: "menu-title" }, title), ...content);
  menu.hidden = false;
  keepOnStage();
  menu.querySelector("button:enabled, input")?.focus({ preventScroll: true });
}

function keepOnStage() {
  if (!owner) return;
  const stage = one("#stage").getBoundingClientRect();
  const beside = owner.getBoundingClientRect();
  const isOnLeft = beside.left - stage.left < stage.width / 2 - beside.width;
  const left = isOnLeft ? beside.right + GAP : beside.left - GAP - menu.offsetWidth;
  const within = (wanted, room) => `${Math.max(GAP, Math.min(wanted, room - GAP))}px`;
  menu.style.left = within(left - stage.left, stage.width - menu.offsetWidth);
  menu.style.top = within(beside.top - stage.top, stage.height - menu.offsetHeight);
}
new ResizeObserver(keepOnStage).observe(menu);

function choice(act, verb, detail, move, disabled = false) {
  const onclick = () => {
    closeMenu();
    act(move);
  };
  return element(
    "button",
    { onclick, disabled, title: detail },
    element("b", {}, verb),
    " ",
    element("span", {}, detail),
  );
}

// The verb and the detail on the button of an action.
function words(action) {
  switch (action.kind) {
    case "new_call":
      return ["Call", action.text];
    case "call":
      return [`Script of client ${action.client}`, action.text];
    case "retry":
      return [`Retry of client ${action.client}`, action.text];
    case "fire":
      return ["Fire", action.text];
    case "crash":
      return ["Crash", ""];
    case "restart":
      return ["Restart", action.lost > 0 ? `without its last writes: ${action.lost}` : ""];
  }
}

function whyNoCall({ actions, calls_left }) {
  if (calls_left === 0) return "All the calls of one play are made. Start over, or undo some.";
  return actions.some(action => action.kind === "new_call") ? "No client calls a node of this kind." : "";
}

// Faults and timers come first, since the list of calls may be long.
const ORDER = ["crash", "restart", "fire", "new_call", "call", "retry"];

export async function openNodeMenu(timeline, index, button, act) {
  const { view } = timeline.scene;
  const node = view.nodes[index];
  if (node.status === "byzantine")
    return open(button, `n${index} forges a message`, ...(await forgeries(timeline, index, act)));
  const kinds = ORDER.filter(kind => kind !== "fire" || !timeline.isTimed);
  const actions = kinds.flatMap(kind =>
    view.actions.filter(action => action.node === index && action.kind === kind),
  );
  const content = actions.map(action =>
    choice(act, ...words(action), () => timeline.take(action.key)),
  );
  if (view.failure)
    content.push(element("p", { className: "hint" }, "Nothing happens after a node has failed."));
  else if (node.status === "up" && !actions.some(action => action.kind === "new_call") && whyNoCall(view))
    content.push(element("p", { className: "hint" }, whyNoCall(view)));
  if (timeline.isTimed)
    content.push(
      element("p", { className: "hint" }, "The protocol relies on clocks: no timer fires early."),
    );
  const parts = [
    ["on disk", node.durable],
    ["in memory", node.volatile],
  ].filter(([, text]) => text);
  const state = parts.map(([name, text]) =>
    element("p", {}, element("small", {}, name), " ", element("code", {}, text)),
  );
  open(
    button,
    `n${index} ${node.kind ?? ""}`,
    ...content,
    element("details", {}, element("summary", {}, "The whole state"), ...state),
  );
}

// A field to search the forgeries of a Byzantine node, and their list.
async function forgeries(timeline, index, act) {
  const all = await ask(`forgeries/${timeline.model}/${timeline.scene.view.position}`);
  const own = all.filter(forgery => forgery.from === index && !timeline.isBlocked(forgery));
  if (own.length === 0)
    return [
      element(
        "p",
        { className: "hint" },
        "No message that it can forge would change anything now.",
      ),
    ];
  const choices = own.map(forgery => choice(act, `To n${forgery.to}`, forgery.text, () => timeline.take(forgery.key)));
  const search = element("input", {
    type: "search",
    placeholder: `Search ${own.length} forgeries`,
    ariaLabel: "Search the forgeries",
  });
  search.oninput = () => filter(choices, search.value);
  return [search, element("div", { className: "forgeries" }, ...choices)];
}

// Hides the elements whose text lacks a word of the query.
export function filter(elements, query) {
  const wanted = query.toLowerCase().split(" ");
  for (const candidate of elements)
    candidate.hidden = !wanted.every(word => candidate.textContent.toLowerCase().includes(word));
}

export function openMessageMenu(timeline, id, button, act) {
  const flight = timeline.scene.flights.find(flight => flight.id === id);
  if (!flight) return;
  const obstacle = timeline.obstacle(flight);
  const choices = [
    choice(act, "Deliver", obstacle ?? "now", () => timeline.deliver(flight), obstacle !== null),
  ];
  if (timeline.network === "ordered") {
    // An ordered link loses messages only when it breaks, which is an action of the model.
    const breaks = timeline.scene.view.actions.filter(
      action => action.kind === "break" && isOnLink(action, flight),
    );
    choices.push(
      ...breaks.map(action => choice(act, "Break", action.text, () => timeline.take(action.key))),
    );
  } else {
    choices.push(choice(act, "Drop", "", () => timeline.drop(flight)));
  }
  if (timeline.network === "repeating")
    choices.push(choice(act, "Duplicate", "", () => timeline.duplicate(flight)));
  open(
    button,
    `From n${flight.from} to n${flight.to}`,
    element("p", {}, element("code", {}, flight.text)),
    ...choices,
  );
}

const isOnLink = (one, other) =>
  [one.from, one.to].every(end => end === other.from || end === other.to);

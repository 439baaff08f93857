
// The menus of a node and of a message. Each choice is a move.

const MENU_GAP = 8;
// The kinds of a node's actions, each with the verb on its button. Faults and timers come first,
// since the list of calls may be long.
const VERBS = {
  crash: () => "Crash",
  start: () => "Start",
  restart: ({ lost }) => (lost > 0 ? `Restart without its last writes: ${lost}` : "Restart"),
  fire: () => "Fire",
  new_call: () => "Call",
  call: ({ client }) => `Script of client ${client}`,
  retry: ({ client }) => `Retry of client ${client}`,
};

class Menu {
  box = element("div", { id: "menu", role: "dialog", hidden: true });

  constructor(live) {
    this.live = live;
    document.body.append(this.box);
    addEventListener("pointerdown", ({ target }) => this.box.contains(target) || this.close(), { capture: true });
    addEventListener("keydown", ({ key }) => key === "Escape" && this.close());
    // The cursor would take the keys that are meant for the menu.
    this.box.onkeydown = event => event.key === "Escape" || event.stopPropagation();
  }

  get isOpen() {
    return !this.box.hidden;
  }

  close() {
    // A message is gone after most moves, and the focus would be lost with it.
    if (this.box.matches(":has(:focus-visible)")) (this.owner.matches(".message") ? one("#play") : this.owner).focus();
    this.box.hidden = true;
  }

  // Opens the menu to the left of a button, or else as near to it as the window allows.
  open(button, title, ...content) {
    const { box } = this, beside = button.getBoundingClientRect();
    this.owner = button;
    box.replaceChildren(element("h3", {}, title), ...content);
    Object.assign(box, { hidden: false, ariaLabel: title });
    const within = (wanted, room) => `${Math.max(MENU_GAP, Math.min(wanted, room - MENU_GAP))}px`;
    box.style.left = within(beside.left - MENU_GAP - box.offsetWidth, innerWidth - box.offsetWidth);
    box.style.top = within(beside.top, innerHeight - box.offsetHeight);
    one("button:enabled, input", box)?.focus({ preventScroll: true });
  }

  choice(verb, detail, move, disabled = false) {
    const onclick = () => {
      this.close();
      this.live.act(move);
    };
    return element("button", { onclick, disabled }, element("b", {}, verb), " ", element("span", {}, detail));
  }

  async openForNode(index, button) {
    const { live } = this, { offer } = live, node = live.viewer.scene.nodes[index];
    if (node.status === "byzantine") return this.open(button, `n${index} forges a message`, ...(await this.forgeries(index)));
    const kinds = Object.keys(VERBS).filter(kind => kind !== "fire" || !offer.is_timed);
    const own = kinds.flatMap(kind => offer.actions.filter(action => action.node === index && action.kind === kind));
    const isCall = action => action.kind === "new_call";
    const hints = [
      offer.failure && "Nothing happens after a node has failed.",
      offer.calls_left === 0 && "All the calls of one run are made. Go back some steps.",
      node.status === "up" && !own.some(isCall) && offer.actions.some(isCall) && "No client calls a node of this kind.",
      offer.is_timed && "The protocol relies on clocks: no timer fires early.",
    ];
    const choices = own.map(action => this.choice(VERBS[action.kind](action), action.text, () => live.take(action.key)));
    this.open(button, `n${index} ${node.kind}`, ...choices, ...hints.filter(Boolean).map(hint => element("p", {}, hint)));
  }

  // A field to search the forgeries of a Byzantine node, and their list.
  async forgeries(index) {
    const { live } = this, listed = await live.explorer.ask("forgeries", live.explorer.selected);
    const own = listed.filter(forgery => forgery.from === index && !live.isBlocked(forgery));
    if (own.length === 0) return [element("p", {}, "No message that it can forge would change anything now.")];
    const choices = own.map(forgery => this.choice(`To n${forgery.to}`, forgery.text, () => live.take(forgery.key)));
    const search = element("input", { type: "search", placeholder: `Search ${own.length} forgeries`, ariaLabel: "Search the forgeries" });
    search.oninput = () => {
      const wanted = search.value.toLowerCase().split(" ");
      for (const choice of choices) choice.hidden = !wanted.every(word => choice.textContent.toLowerCase().includes(word));
    };
    return [search, ...choices];
  }

  openForMessage(flight, button) {
    const { live } = this, { actions, network } = live.offer;
    if (!live.viewer.scene.flights.some(({ id }) => id === flight.id)) return;
    const obstacle = live.obstacle(flight);
    const choices = [this.choice("Deliver", obstacle ?? "now", () => live.take(flight.key), obstacle !== null)];
    if (live.isOrdered) {
      // An ordered link loses messages only when it breaks, which is an action of the model.
      const isOnLink = ({ from, to }) => [from, to].every(end => end === flight.from || end === flight.to);
      const breaks = actions.filter(action => action.kind === "break" && isOnLink(action));
      choices.push(...breaks.map(action => this.choice("Break", action.text, () => live.take(action.key))));
    } else {
      choices.push(this.choice("Drop", "", () => live.move(`l${flight.key}`)));
    }
    if (network.kind === "repeating") choices.push(this.choice("Duplicate", "", () => live.move(`t${flight.key}`)));
    this.open(button, `From n${flight.from} to n${flight.to}`, element("p", {}, flight.text), ...choices);
  }
}

// Stepping and searching. Without this script every page still shows all its steps and links.
"use strict";
const one = (selector, within = document) => within.querySelector(selector);
const all = (selector, within = document) => [...within.querySelectorAll(selector)];
document.documentElement.classList.add("js");
if (one(".run")) stepper();
if (one("#query")) search();

function stepper() {
  const steps = all(".step"), nodes = all(".node"), first = all(".node .state");
  // A field that never changes has its value only in the first states, which keeps the page small.
  const constants = all(".node p.q");
  for (const field of all(".step p.q").filter(field => field.childNodes.length === 1)) {
    field.replaceWith(constants.find(it => it.firstChild.isEqualNode(field.firstChild)).cloneNode(true));
  }
  let at = -1;
  function show(to) {
    at = Math.max(-1, Math.min(to, steps.length - 1));
    const step = steps[at], states = [...first];
    steps.forEach((other, place) => {
      other.ariaCurrent = place === at ? "step" : null;
      const state = one(":scope > .state", other);
      if (state && place <= at) states[state.dataset.node] = state;
    });
    nodes.forEach((node, place) => {
      const state = states[place];
      node.classList.toggle("acts", state.parentNode === step);
      one("small", node).textContent = { up: "", down: "down", byzantine: "Byzantine" }[state.dataset.status ?? "up"];
      one(".state", node).replaceWith(state.cloneNode(true));
    });
    one("#place").textContent = step ? `After step ${step.id.slice(5)}` : "At the start";
    one("#said").textContent = step ? all(".label, .event, summary, .note", step).map(part => part.textContent).join(". ") : "";
    one("#history").textContent = step?.dataset.history ?? "";
    one("#back").ariaDisabled = at < 0;
    one("#forward").ariaDisabled = at === steps.length - 1;
    const acts = one(".acts"), list = one(".nodes");
    if (acts) list.scrollTop = Math.min(acts.offsetTop, acts.offsetTop + acts.offsetHeight - list.clientHeight);
  }
  function go(to) {
    show(to);
    history.replaceState(null, "", at < 0 ? location.pathname : `#${steps[at].id}`);
    if (one(".run").getBoundingClientRect().top > 0) one(".run").scrollIntoView();
    if (at === steps.length - 1) one(".verdict").scrollIntoView({ block: "nearest" });
    steps[at]?.scrollIntoView({ block: "nearest" });
  }
  function follow() {
    const named = steps.findIndex(step => `#${step.id}` === location.hash);
    show(named < 0 && location.hash ? at : named);
  }
  one("#back").onclick = () => go(at - 1);
  one("#forward").onclick = () => go(at + 1);
  steps.forEach((step, place) => step.onclick = () => getSelection().isCollapsed && go(place));
  addEventListener("keydown", event => {
    const by = { ArrowLeft: -1, ArrowRight: 1 }[event.key];
    if (!by || event.altKey || event.ctrlKey || event.metaKey || event.shiftKey) return;
    event.preventDefault();
    go(at + by);
  });
  addEventListener("hashchange", follow);
  follow();
}

function search() {
  const field = one("#query"), list = one("#results");
  const words = text => text.toLowerCase().replace(/['’]s\b/g, "").match(/\p{L}+|\p{N}+/gu) ?? [];
  const plain = text => ` ${words(text).join(" ")} `;
  const entries = all("li", list).map(item => ({ item, real: all("p", item).length / 10, title: plain(one("a", item).text), text: plain(`${item.textContent} ${item.dataset.words}`) }));
  function update() {
    // A word matches the beginning of one, a number only itself. The address of an issue counts as its name.
    const asked = words(field.value.replace(/\S*github\.com|\b(issues?|pull)\b/g, ""));
    const terms = asked.map(word => /\d/.test(word) ? ` ${word} ` : ` ${word.replace(/(...)s$/, "$1")}`), phrase = ` ${asked.join(" ")}`;
    const fits = text => terms.length > 0 && terms.every(term => text.includes(term));
    const rank = ({ title, text, real }) => 2 * text.includes(phrase) + title.includes(phrase) + fits(title) + real;
    const found = entries.filter(entry => fits(entry.text)).sort((a, b) => rank(b) - rank(a));
    list.replaceChildren(...found.map(entry => entry.item));
    for (const bug of all("p", list)) bug.hidden = !fits(plain(bug.textContent));
    list.hidden = !found.length;
    one("#found").textContent = !terms.length ? "" : ["No trace has all these words. Try fewer.", "1 trace"][found.length] ?? `${found.length} traces`;
  }
  field.value = new URLSearchParams(location.search).get("q") ?? "";
  field.oninput = () => { update(); history.replaceState(null, "", `?${new URLSearchParams({ q: field.value })}`); };
  field.form.onsubmit = event => { event.preventDefault(); one("a", list)?.focus(); };
  update();
}

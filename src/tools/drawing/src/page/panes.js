
// The panes below the run: the code of the selected step, the clients' history, and the details.

// The heading of each role of a piece of code: see code.rs.
const CODE_HEADINGS = {
  bug: "The bug",
  correct: "The correct code",
  handler: "Handles the input",
  sender: "Sends the marked outputs",
};

class Panes {
  // `steps` are the rows of the diagram, in which the details of each step are hidden.
  constructor(root, steps, excerpts, onSelect) {
    Object.assign(this, { root, steps, excerpts });
    this.firstStates = all(".node .state", root);
    this.completeStates([...this.firstStates, ...steps.flatMap(step => all(".state", step))]);
    for (const bar of all(".history button", root))
      bar.onclick = () => onSelect(bar.dataset.answer || bar.dataset.call);
  }

  // The page has only the fields that a step changes, which keeps it small. This adds the others.
  completeStates(states) {
    const latest = new Map();
    for (const state of states) {
      for (let part of [...state.children]) {
        const key = `${state.dataset.node} ${part.firstChild.textContent}`;
        if (part.matches(".changes")) {
          const whole = latest.get(key).cloneNode(true);
          for (const gone of all("del", whole)) gone.remove();
          for (const added of all("ins", whole)) added.replaceWith(...added.childNodes);
          for (const field of all("p", part))
            all("p", whole).find(old => old.firstChild.isEqualNode(field.firstChild))?.replaceWith(field);
          part.replaceWith(whole);
          part = whole;
        }
        latest.set(key, part);
      }
    }
  }

  has(pane) {
    return all("[data-pane]", this.root).some(section => section.dataset.pane === pane);
  }

  // Shows one pane, or none, for the last of these `frames`.
  show(pane, frames) {
    this.root.hidden = !this.has(pane);
    for (const section of all("[data-pane]", this.root)) section.hidden = section.dataset.pane !== pane;
    if (pane === "code") this.showCode(frames.at(-1));
    if (pane === "history") this.showHistory(frames.at(-1).id);
    if (pane === "details") this.showDetails(this.steps.slice(0, frames.length - 1));
  }

  // The bug stands to the left of the correct code, and a handler to the left of what it calls.
  showCode({ quotes, id, node }) {
    const bugs = quotes.filter(({ role }) => role === "bug");
    const left = bugs.length > 0 ? bugs : quotes.slice(0, 1);
    const sides = [left, quotes.filter(quote => !left.includes(quote))].filter(side => side.length > 0);
    const columns = sides.map(side => element("div", { tabIndex: 0 }, ...side.map(quote => this.listing(quote))));
    const reason = id === "start" ? "Select a step to see its code." : node === null ? "No node acts in this step." : "No code is known for this step.";
    one("[data-pane=code]", this.root).replaceChildren(...(quotes.length > 0 ? columns : [element("p", { className: "legend" }, reason)]));
    for (const column of columns) {
      const focus = one(".focus", column), height = column.clientHeight;
      if (focus?.offsetTop > height / 2) column.scrollTop = focus.offsetTop - height / 3;
    }
  }

  listing({ role, excerpt, marked, focus }) {
    const { path, runs } = this.excerpts[excerpt];
    const lines = runs.flatMap(([first, text], at) => {
      const spans = text.split("\n").map((line, offset) => {
        const index = first + offset, span = element("span", {}, `${line.trimStart()}\n`);
        span.dataset.n = index + 1;
        // A line that wraps goes on to the right of where it begins.
        span.style.setProperty("--indent", line.search(/\S|$/));
        span.classList.toggle("marked", marked.some(({ start, end }) => start <= index && index < end));
        span.classList.toggle("focus", index === focus);
        span.classList.toggle("comment", /^\s*\/\//.test(line));
        return span;
      });
      return at === 0 ? spans : [element("span", { className: "comment" }, "⋮\n"), ...spans];
    });
    const caption = element("figcaption", {}, element("b", {}, CODE_HEADINGS[role]), ` ${path}:${focus + 1}`);
    return element("figure", { className: role }, caption, element("pre", {}, ...lines));
  }

  showHistory(id) {
    for (const bar of all(".history button", this.root))
      bar.ariaCurrent = [bar.dataset.call, bar.dataset.answer].includes(id) ? "step" : null;
    const bar = one(".history .violating", this.root) ?? all(".history button", this.root).at(-1);
    const section = one("[data-pane=history]", this.root);
    if (!bar || section.dataset.isScrolled) return;
    section.dataset.isScrolled = true;
    section.scrollTo(bar.offsetLeft + bar.offsetWidth - section.clientWidth + 40, bar.offsetTop + bar.offsetHeight - section.clientHeight + 8);
  }

  showDetails(past) {
    const step = past.at(-1), states = [...this.firstStates];
    let ghost = "";
    for (const earlier of past) {
      for (const state of all(".state", earlier)) states[state.dataset.node] = state;
      ghost = one(".ghost", earlier)?.textContent ?? ghost;
    }
    for (const [node, card] of all(".node", this.root).entries()) {
      card.classList.toggle("acts", states[node].closest(".step") === step);
      one(".state", card).replaceWith(states[node].cloneNode(true));
    }
    const lines = step ? all(".details > *", step) : [];
    one("#effects", this.root).replaceChildren(...lines.map(line => line.cloneNode(true)));
    // The steps of a fair schedule do not carry the history variable.
    one("#ghost", this.root).textContent = step?.id.startsWith("step-r") ? "" : ghost;
  }
}

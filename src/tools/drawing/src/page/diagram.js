
// The sequence diagram: its folds, and the row of the selected step.
class Diagram {
  // `onSelect(id)` is called when the reader clicks a step.
  constructor(root, onSelect) {
    this.root = root;
    this.steps = all(".step", root);
    this.folds = all(".fold", root).map(line => {
      const button = one("button", line), row = Diagram.rowOf(line);
      return { button, row, last: row + Number(button.dataset.steps) };
    });
    this.arrows = all(".arrows svg[class]", root).map(svg => ({
      svg,
      rows: [svg.style.gridRowStart, svg.style.gridRowEnd].map(Number),
    }));
    for (const group of this.folds)
      group.button.onclick = () => this.fold([group], group.button.ariaExpanded === "false");
    this.fold(this.folds, false);
    for (const step of all(".step.folded", root)) step.classList.add("routine");
    for (const step of this.steps) {
      step.onclick = event => {
        if (event.target.matches("a")) event.preventDefault();
        if (getSelection().isCollapsed) onSelect(step.id.slice("step-".length));
      };
    }
  }

  static rowOf(line) {
    return Number(line.style.getPropertyValue("--row"));
  }

  closedAround(row) {
    const isAround = group => group.row < row && row <= group.last;
    return this.folds.find(group => isAround(group) && group.button.ariaExpanded === "false");
  }

  // A closed fold takes the place of its steps, so the arrows from and to those move to its row.
  fold(chosen, isOpen) {
    for (const { button } of chosen) button.ariaExpanded = isOpen;
    for (const step of this.steps)
      step.classList.toggle("folded", Boolean(this.closedAround(Diagram.rowOf(step))));
    for (const { svg, rows } of this.arrows) {
      const ends = rows.map(row => this.closedAround(row));
      svg.classList.toggle("folded", Boolean(ends[0]) && ends[0] === ends[1]);
      svg.style.gridRow = rows.map((row, end) => ends[end]?.row ?? row).join("/");
    }
  }

  // Marks a step, or none, and scrolls to it. Only the diagram scrolls, and not the page around it.
  // With `isAmid`, some of the steps after it stay in sight.
  select(step, isAmid) {
    const { root } = this;
    for (const other of this.steps) other.ariaCurrent = other === step ? "step" : null;
    if (!step) return root.scrollTo(0, 0);
    const closed = this.closedAround(Diagram.rowOf(step));
    if (closed) this.fold([closed], true);
    const box = root.getBoundingClientRect(), { top, bottom } = step.getBoundingClientRect();
    const above = box.top + one(".lanes", root).offsetHeight - top, below = bottom - box.bottom;
    if (isAmid) root.scrollTop += Math.min(-above, below + box.height / 5);
    else root.scrollTop += above > 0 ? -above : Math.min(-above, Math.max(0, below));
  }
}

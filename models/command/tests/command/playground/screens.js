// Changes the screen in each way that the address must hold. The test reloads after each.
window.changes = [
  async () => {},
  () => click("#step-p4"),
  () => click(".tabs button", "History"),
  () => click("#bug"),
  () => click("#bug"),
  () => click("#step-5"),
  () => click("#link-0-1"),
  () => tell("n2", "Fire Election"),
  () => handle("RequestVote", "n2", "n1", "Duplicate"),
  () => handle("RequestVote", "n2", "n0", "Drop"),
  () => deliver("RequestVote", "n2", "n1"),
  () => tell("n0", "Call Set"),
  () => click("#back"),
  () => click(".tabs button", "Details"),
  () => click(".tabs button", "Details"),
  () => click("#bug"),
];
window.screenNow = async () => {
  await settled();
  const address = () => `?${Explorer.query(explorer.run, { step: explorer.viewer.id, pane: explorer.viewer.pane })}`;
  await until("the address is written", () => location.search === address());
  const parts = ["#place", ".summary h1", ".verdict", "#safety", "#notice", ".nodes", ".diagram .label"];
  return {
    texts: parts.map(text),
    pane: one(".panes").hidden ? "" : one(".panes").innerText,
    messages: all(".message").map(message => message.ariaLabel).sort(),
    cuts: all(".link").map(link => link.ariaPressed),
    hasBug: one("#bug").checked,
  };
};

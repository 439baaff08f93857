// Stepping and searching. All steps and links show without it.
"use strict";
one("html").classList.add("js");
if (one(".run")) stepThrough();
if (one("#query")) search();

function stepThrough() {
  const viewer = new Viewer(one(".counterexample"));
  const follow = () => viewer.open(location.hash.replace(/^#(step-)?/, ""), new URLSearchParams(location.search).get("pane"));
  addEventListener("hashchange", follow);
  follow();
  viewer.onMove = throttled(() => history.replaceState(null, "", `?pane=${viewer.pane}#step-${viewer.id}`));
}

function search() {
  const field = one("#query"), list = one("#results");
  const words = text => text.toLowerCase().replace(/['’]s\b/g, "").match(/\p{L}+|\p{N}+/gu) ?? [];
  const plain = text => ` ${words(text).join(" ")} `;
  const entries = all("li", list).map(item => ({ item, real: all("p", item).length / 10, title: plain(one("a", item).text), text: plain(`${item.textContent} ${item.dataset.words}`) }));
  function update() {
    // A word matches by its stem, a number only itself, an issue's address by its name.
    const asked = words(field.value.replace(/\S*github\.com|\b(issues?|pull)\b/g, ""));
    const terms = asked.map(word => /\d/.test(word) ? ` ${word} ` : ` ${word.replace(/(...+?)(ations?|ions?|ing|ed|ies|i?ty|l?y|en(t|c[ey])|(?<=b)(le|ility)|(?<=h)es|s)$/, "$1")}`), phrase = ` ${asked.join(" ")}`;
    const fits = text => terms.length > 0 && terms.every(term => text.includes(term));
    const rank = ({ title, text, real }) => 2 * text.includes(phrase) + title.includes(phrase) + fits(title) + real;
    const found = entries.filter(({ text }) => fits(text)).sort((a, b) => rank(b) - rank(a));
    list.replaceChildren(...found.map(entry => entry.item));
    for (const bug of all("p", list)) bug.hidden = !fits(plain(bug.textContent));
    list.hidden = !found.length;
    one("#found").textContent = !terms.length ? "" : ["No trace has all these words. Try fewer.", "1 trace"][found.length] ?? `${found.length} traces`;
  }
  field.value = new URLSearchParams(location.search).get("q") ?? "";
  field.oninput = () => { update(); history.replaceState(null, "", `?${new URLSearchParams({ q: field.value })}`); };
  field.form.onsubmit = () => { one("a", list)?.focus(); return false; };
  update();
}

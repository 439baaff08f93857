// The playground's page: its controls, its side panel, and the loop that lets time pass.

import { closeMenu, filter, isMenuOpen, openMessageMenu, openNodeMenu } from "./menus.js";
import { Show } from "./show.js";
import { Stage, element, one } from "./stage.js";
import { Timeline, ask, violations } from "./timeline.js";

// The time in which a message crosses a link at normal speed.
const FLIGHT_MS = 1000;
// A page that was hidden or starved goes on where it was, instead of jumping ahead.
const FRAME_MS_MAX = 100;
const ADVICE = "Press Play, or click a node, a link or a message.";
const TAKE_OVER = "To take over, click a node, a link or a message.";

const catalogue = await ask("catalogue");
let timeline, stage;
let isPlaying = false;
// The entry of the catalogue that is played: a correct model, or a seeded bug that may be off.
let entry;
// Words that replace the sentence of the last move until the next one.
let notice = "";

// ---- Moves ----

let queue = Promise.resolve();
let pending = 0;

// Makes a move after those that are under way, and then draws the page. A new violation pauses the
// play. A show goes on to its end, and pauses there.
function act(move) {
  pending += 1;
  document.body.ariaBusy = true;
  queue = queue.then(async () => {
    const known = timeline ? violations(timeline.scene) : [];
    const wasShowing = Boolean(timeline?.upcoming);
    notice = "";
    try {
      await move();
      const isUnsafe = violations(timeline.scene).some(name => !known.includes(name));
      if (!timeline.upcoming && (isUnsafe || wasShowing)) isPlaying = false;
    } catch (error) {
      notice = `The playground has stopped: ${error.message}`;
      isPlaying = false;
    }
    pending -= 1;
    document.body.ariaBusy = pending > 0;
    if (timeline) draw();
    else one("#sentence").textContent = notice;
  });
}

// Makes a move after which the play is paused.
function pauseAnd(move) {
  isPlaying = false;
  closeMenu();
  act(move);
}

// Plays an entry of the catalogue on a new timeline.
function begin(chosen, started) {
  entry = chosen;
  timeline = started;
  stage = new Stage(timeline.scene.view.nodes.length, {
    node: (index, button) => act(() => openNodeMenu(timeline, index, button, act)),
    message: (id, button) => act(() => openMessageMenu(timeline, id, button, act)),
    link: (from, to) => act(() => timeline.toggleLink(from, to)),
  });
  drawModel();
}

// A model's properties hold only after its prefix, which may fix the order of some client requests.
// A seeded bug guarantees nothing, and is played from the very start.
async function beginAsChecked(chosen, model = chosen.model) {
  if (chosen.violates || !chosen.has_prefix) return begin(chosen, await Timeline.start(model));
  begin(chosen, await Show.start(model));
  await timeline.skipTo();
  if (timeline.at > 0) notice = "This model begins with scripted steps. You can undo them.";
}

async function showMe(bug, model = bug.model) {
  one("#sentence").textContent = "Finding the counterexample…";
  begin(bug, await Show.start(model));
}

const isShowing = () => Boolean(entry.violates && timeline.isOnScript);

// Switches a seeded bug on or off, and makes the moves so far again.
async function toggle(bug) {
  const model = timeline.model === bug.model ? bug.without : bug.model;
  if (isShowing() && entry.model === bug.model) {
    const { cue } = timeline.scene;
    await showMe(bug, model);
    // The viewer wants to see what the correct code does in place of the mistake.
    const correction = timeline.steps.findIndex(step => step.is_correction);
    return timeline.skipTo(correction < 0 ? cue : Math.min(cue, correction + 1));
  }
  const moves = timeline.moves();
  const count = timeline.scene.view.nodes.length;
  begin(bug, await Timeline.start(model));
  const kept = await timeline.repeat(moves);
  const { length } = timeline.scene.view.nodes;
  notice = [
    length !== count && `This model has ${length} nodes.`,
    moves.length > 0 && `${kept} of ${moves.length} steps were possible here too.`,
    model === bug.model && "“Show me” plays a run that goes wrong.",
  ]
    .filter(Boolean)
    .join(" ");
  // A violation that is over by the last step would go unnoticed.
  const unsafe = timeline.frames.findIndex(frame => violations(frame).length > 0);
  if (unsafe >= 0 && violations(timeline.scene).length === 0) timeline.rewind(unsafe);
}

function togglePlay() {
  closeMenu();
  isPlaying = !isPlaying;
  act(() => {});
}

const undo = () => pauseAnd(() => timeline.rewind(timeline.at - 1));
// After an undo, a step goes forward through the same moves again.
const step = () =>
  pauseAnd(() =>
    timeline.at < timeline.frames.length - 1 ? timeline.rewind(timeline.at + 1) : timeline.step(),
  );
const speed = () => 2 ** one("#speed").valueAsNumber;

let lastFrame = 0;
function animate(now) {
  requestAnimationFrame(animate);
  const time = (Math.min(now - lastFrame, FRAME_MS_MAX) * speed()) / FLIGHT_MS;
  lastFrame = now;
  if (!isPlaying || isMenuOpen()) return;
  // Timers stand still while the server works, so that a slow server causes no timeout.
  if (pending > 0) timeline.moveMessages(time);
  else if (timeline.advance(time)) act(() => timeline.step());
  drawMotion();
}

// ---- Drawing ----

// A text, with the parts between backticks as code, and without its marks of emphasis.
const prose = text =>
  text
    .split("`")
    .map((part, at) => (at % 2 === 1 ? element("code", {}, part) : part.replaceAll("**", "")));

function drawCatalogue() {
  document.title = `${catalogue.protocol} playground`;
  one("#protocol").textContent = catalogue.protocol;
  one("#protocol").title = catalogue.summary;
  for (const bug of catalogue.bugs) {
    const violates = element("em", {}, `Violates “${bug.violates}”.`);
    const onOrOff = element(
      "button",
      { role: "switch", value: bug.model, onclick: () => pauseAnd(() => toggle(bug)) },
      element("b", {}, bug.name),
      " ",
      element("span", {}, ...prose(bug.summary), " ", violates),
    );
    const onclick = () =>
      pauseAnd(async () => {
        await showMe(bug);
        isPlaying = Boolean(timeline.upcoming);
      });
    const ariaLabel = `Show me ${bug.name}`;
    const show = element("button", { className: "show", ariaLabel, onclick }, "Show me");
    one("#bugs").append(element("div", {}, onOrOff, show));
  }
  const count = one("#bugs").children.length;
  one("#search").placeholder = `Search ${count}`;
  one("#seeded").hidden = count === 0;
}

function drawModel() {
  const { name, summary, violates, model } = entry;
  const isUsual = model === catalogue.usual?.model;
  const isFixed = timeline.model !== model;
  const className = violates && !isFixed ? "" : "correct";
  const mark = element("mark", { className }, isFixed ? `without ${name}` : name);
  const words = isFixed ? (timeline.note ?? "The correct code, on the same cluster") : summary;
  const summaryParts = isUsual ? [catalogue.summary || summary] : [mark, " ", ...prose(words)];
  one("#summary").replaceChildren(...summaryParts);
  one("#summary").title = words;
  one("#usual").hidden = isUsual || !catalogue.usual;
  one("#save").download = `${name}.txt`;
  for (const button of document.querySelectorAll("#bugs [role=switch]")) {
    button.ariaChecked = Number(button.value) === timeline.model;
    button.parentElement.classList.toggle("current", Number(button.value) === model);
  }
  one("#bugs .current")?.scrollIntoView({ block: "nearest" });
}

// The frame that the stage shows, so that a reply is announced only once.
let drawnFrame;

function draw() {
  const { scene, frames, at } = timeline;
  if (drawnFrame !== frames[at]) {
    stage.drawState(scene, verdictOn(timeline.last));
    drawCounterexample();
  }
  drawnFrame = frames[at];
  drawMotion();
  drawPanel(scene);
  drawStatus(scene);
  const path = `${timeline.model}/${scene.view.position}`;
  one("#save").href = `/play/save/${path}`;
  one("#open").href = one("#why").href = `/play/open/${path}`;
  one("#play").textContent = isPlaying ? "Pause" : "Play";
  one("#play").classList.toggle("playing", isPlaying);
  one("#undo").ariaDisabled = at === 0;
  Object.assign(one("#moment"), { max: frames.length - 1, value: at });
  one("#factor").textContent = `${speed()}×`;
}

const verdictOn = step =>
  step?.is_correction ? "correction" : step?.mistake.length > 0 ? "mistake" : "";

// Tells the present step of a show, and after the last one how it ends.
function drawCounterexample() {
  one("#counterexample").hidden = !isShowing();
  if (!isShowing()) return;
  const { steps, last, upcoming, ending, narration, note, scene } = timeline;
  const paragraphs = (className, texts) =>
    texts.filter(Boolean).map(text => element("p", { className }, ...prose(text)));
  one("#title").replaceChildren(
    ...prose(narration?.title ?? entry.name),
    element("small", {}, ` ${scene.cue} of ${steps.length}`),
  );
  // In another model, the bug need not be the cause of a difference.
  const difference = note
    ? ["Here this model departs from the counterexample.", note]
    : ["Here the correct code acts otherwise than the bug."];
  const told = last
    ? [
        element("p", { className: "sentence" }, element("small", {}, last.id), " ", last.sentence),
        ...paragraphs("remark", last.remarks),
        ...(last.is_correction
          ? paragraphs("correction", difference)
          : paragraphs("mistake", last.mistake)),
      ]
    : paragraphs("remark", [note, narration?.why || entry.summary]);
  one("#told").replaceChildren(...told);
  one("#told").scrollTop = 0;
  one("#ending").replaceChildren(...paragraphs("", upcoming ? [] : ending));
  one("#skip").hidden = !upcoming;
}

function drawMotion() {
  const { clockMs } = timeline.scene;
  stage.drawMotion(timeline.scene);
  const time = isShowing() ? "" : ` · ${(clockMs / 1000).toFixed(3)} s`;
  one("#clock").textContent = `step ${timeline.at}${time}`;
}

function drawPanel({ view, log }) {
  // A protocol's own properties are added after the built-in ones, and matter more here.
  const rank = property => 2 * property.holds + (property.name !== entry.violates);
  const properties = view.properties.toReversed().sort((one, other) => rank(one) - rank(other));
  const holding = properties.filter(property => property.holds).length;
  one("#safety").textContent = `${holding} of ${properties.length} hold`;
  one("#properties").replaceChildren(
    ...properties.map(property => element("li", { className: property.holds ? "holds" : "violated" }, property.name)),
  );
  const waits = [...new Set(view.waits_at)].map(node => `n${node}`).join(", ");
  const hasCalls = view.calls_left === 0 || view.actions.some(action => action.kind === "new_call");
  const left = hasCalls ? `${view.calls_left} calls left` : "";
  one("#clients").textContent = waits ? `waiting at ${waits}` : left;
  const line = ({ node, text, kind }) =>
    element(
      "li",
      { className: kind },
      element("b", {}, `${kind === "call" ? "to" : "from"} n${node}`),
      " ",
      text,
    );
  one("#log").replaceChildren(...log.toReversed().map(line));
  const isCallable = hasCalls || view.actions.some(action => action.kind === "call");
  one("#log").dataset.empty = isCallable ? "Click a node to call it." : "No client can call now.";
}

function drawStatus(scene) {
  const violated = violations(scene).map(name => `“${name}”`);
  const announcement =
    violated.length === 0
      ? ""
      : `${violated.join(" and ")} ${violated.length === 1 ? "is" : "are"} violated.`;
  // A screen reader would repeat an alert that is written again.
  if (one("#violation").textContent !== announcement) one("#violation").textContent = announcement;
  document.body.classList.toggle("unsafe", violated.length > 0);
  one("#why").hidden = violated.length === 0;
  const isStill = !timeline.next() && violated.length === 0;
  const sentence = isStill
    ? `Nothing happens by itself now: click a node. ${scene.sentence && `Last, ${scene.sentence}`}`
    : scene.sentence;
  one("#sentence").textContent = one("#sentence").title =
    notice || scene.view.failure || (isShowing() ? TAKE_OVER : sentence || ADVICE);
}

// ---- Controls ----

one("#play").onclick = togglePlay;
one("#undo").onclick = undo;
one("#step").onclick = step;
one("#reset").onclick = () => pauseAnd(() => beginAsChecked(entry, timeline.model));
one("#usual").onclick = () => pauseAnd(() => beginAsChecked(catalogue.usual));
one("#skip").onclick = () => pauseAnd(() => timeline.skipTo());
one("#moment").oninput = ({ target: { valueAsNumber } }) =>
  pauseAnd(() => timeline.rewind(valueAsNumber));
one("#speed").oninput = () => act(() => {});
one("#search").oninput = ({ target }) => filter(one("#bugs").children, target.value);

addEventListener("pointerdown", ({ target }) => target.closest("#menu") || closeMenu(), {
  capture: true,
});
// A button that the mouse has clicked gives up the focus, or the space bar would click it again.
addEventListener("click", ({ target, detail }) => detail > 0 && target.closest("button")?.blur());
addEventListener("keydown", event => {
  if (event.key === "Escape") return closeMenu();
  const command = { " ": togglePlay, ArrowLeft: undo, ArrowRight: step }[event.key];
  const ownsKey = event.target.closest(
    event.key === " " ? "button, summary, [type=search]" : "input",
  );
  if (!command || ownsKey || event.altKey || event.ctrlKey || event.metaKey) return;
  event.preventDefault();
  command();
});
new ResizeObserver(() => {
  stage?.arrange();
  if (stage) drawMotion();
}).observe(one("#stage"));

drawCatalogue();
act(() => beginAsChecked(catalogue.first));
requestAnimationFrame(animate);

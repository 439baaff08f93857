// The playground's page: its controls, its side panel, and the loop that lets time pass.

import { closeMenu, filter, isMenuOpen, openMessageMenu, openNodeMenu } from "./menus.js";
import { Stage, element, one } from "./stage.js";
import { Timeline, ask, violations } from "./timeline.js";

// The time in which a message crosses a link at normal speed.
const FLIGHT_MS = 1000;
// A page that was hidden or starved goes on where it was, instead of jumping ahead.
const FRAME_MS_MAX = 100;
const ADVICE = "Press Play, or click a node, a link or a message.";

const catalogue = await ask("catalogue");
let timeline, stage;
let isPlaying = false;
// The world to which the page returns when the seeded bug is switched off.
let correctWorld = catalogue.usual;
// Words that replace the sentence of the last move until the next one.
let notice = "";

// ---- Moves ----

let queue = Promise.resolve();
let pending = 0;

// Makes a move after those that are under way, and then draws the page. A new violation pauses it.
function act(move) {
  pending += 1;
  document.body.ariaBusy = true;
  queue = queue.then(async () => {
    const known = timeline ? violations(timeline.scene) : [];
    notice = "";
    try {
      await move();
      if (violations(timeline.scene).some(it => !known.includes(it))) isPlaying = false;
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

async function begin(world) {
  timeline = await Timeline.start(world);
  stage = new Stage(timeline.scene.view.nodes.length, {
    node: (index, button) => act(() => openNodeMenu(timeline, index, button, act)),
    message: (id, button) => act(() => openMessageMenu(timeline, id, button, act)),
    link: (from, to) => act(() => timeline.toggleLink(from, to)),
  });
  if (!catalogue.worlds[world].violates) correctWorld = world;
  drawWorld();
}

async function takePrefix() {
  const taken = await timeline.repeat(timeline.prefix.map(key => ({ type: "take", key, coin: 0 })));
  if (taken > 0) notice = "This world begins with scripted steps. You can undo them.";
}

// A world promises its properties only after its prefix, which may fix the order of some calls. A
// seeded bug promises nothing, and is played from the very start.
async function beginAsChecked(world) {
  await begin(world);
  if (!catalogue.worlds[world].violates) await takePrefix();
}

// Goes to another world, and makes the moves so far again there.
async function switchTo(world) {
  const moves = timeline.moves();
  if (moves.length === 0) return beginAsChecked(world);
  await begin(world);
  const kept = await timeline.repeat(moves);
  notice = `${kept} of ${moves.length} steps were possible in this world too.`;
  // A violation that is over by the last step would go unnoticed.
  const unsafe = timeline.frames.findIndex(it => violations(it).length > 0);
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

// A summary, with the parts between backticks as code.
const prose = text =>
  text.split("`").map((part, at) => (at % 2 === 1 ? element("code", {}, part) : part));

function drawCatalogue() {
  document.title = `${catalogue.protocol} playground`;
  one("#protocol").textContent = catalogue.protocol;
  one("#protocol").title = catalogue.summary;
  for (const [index, { name, summary, violates }] of catalogue.worlds.entries()) {
    if (!violates) {
      one("#worlds").append(element("option", { value: index, title: summary }, name));
      continue;
    }
    const onclick = () =>
      pauseAnd(() => switchTo(timeline.world === index ? (correctWorld ?? index) : index));
    const words = element(
      "span",
      {},
      ...prose(summary),
      " ",
      element("em", {}, `Violates “${violates}”.`),
    );
    one("#bugs").append(
      element(
        "button",
        { role: "switch", value: index, onclick },
        element("b", {}, name),
        " ",
        words,
      ),
    );
  }
  const count = one("#bugs").children.length;
  one("#search").placeholder = `Search ${count}`;
  one("#seeded").hidden = count === 0;
}

function drawWorld() {
  const { name, summary, violates } = catalogue.worlds[timeline.world];
  one("#worlds").value = violates ? "" : timeline.world;
  one("#worlds").parentElement.hidden = Boolean(violates);
  one("#summary").replaceChildren(
    ...(violates ? [element("mark", {}, name), " ", ...prose(summary)] : [catalogue.summary]),
  );
  one("#summary").title = summary;
  one("#prefix").hidden = !violates || timeline.prefix.length === 0;
  one("#save").download = `${name}.txt`;
  for (const button of one("#bugs").children)
    button.ariaChecked = Number(button.value) === timeline.world;
  one("#bugs [aria-checked=true]")?.scrollIntoView({ block: "nearest" });
}

// The frame that the stage shows, so that a reply is announced only once.
let drawnFrame;

function draw() {
  const { scene, frames, at } = timeline;
  if (drawnFrame !== frames[at]) stage.drawState(scene);
  drawnFrame = frames[at];
  drawMotion();
  drawPanel(scene);
  drawStatus(scene);
  const path = `${timeline.world}/${scene.view.position}`;
  one("#save").href = `/play/save/${path}`;
  one("#open").href = one("#why").href = `/play/open/${path}`;
  one("#play").textContent = isPlaying ? "Pause" : "Play";
  one("#play").classList.toggle("playing", isPlaying);
  one("#undo").ariaDisabled = at === 0;
  Object.assign(one("#moment"), { max: frames.length - 1, value: at });
  one("#factor").textContent = `${speed()}×`;
}

function drawMotion() {
  const { clockMs } = timeline.scene;
  stage.drawMotion(timeline.scene);
  one("#clock").textContent = `step ${timeline.at} · ${(clockMs / 1000).toFixed(3)} s`;
}

function drawPanel({ view, log }) {
  // A protocol's own properties are added after the built-in ones, and matter more here.
  const properties = view.properties.toReversed().sort((one, other) => one.holds - other.holds);
  const holding = properties.filter(it => it.holds).length;
  one("#safety").textContent = `${holding} of ${properties.length} hold`;
  one("#properties").replaceChildren(
    ...properties.map(it => element("li", { className: it.holds ? "holds" : "violated" }, it.name)),
  );
  const waits = view.clients.filter(it => it.waits_at !== null).map(it => `n${it.waits_at}`);
  one("#clients").textContent = waits.length > 0 ? `waiting at ${waits.join(", ")}` : "";
  const line = ({ node, text, kind }) =>
    element(
      "li",
      { className: kind, title: text },
      element("b", {}, `${kind === "call" ? "to" : "from"} n${node}`),
      " ",
      text,
    );
  one("#log").replaceChildren(...log.toReversed().map(line));
  one("#log").dataset.empty =
    view.clients.length > 0 ? "Click a node to call it." : "This world has no client.";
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
    notice || scene.view.failure || sentence || ADVICE;
}

// ---- Controls ----

one("#play").onclick = togglePlay;
one("#undo").onclick = undo;
one("#step").onclick = step;
one("#reset").onclick = () => pauseAnd(() => beginAsChecked(timeline.world));
one("#prefix").onclick = () =>
  pauseAnd(async () => {
    await begin(timeline.world);
    await takePrefix();
  });
one("#moment").oninput = ({ target: { valueAsNumber } }) =>
  pauseAnd(() => timeline.rewind(valueAsNumber));
one("#speed").oninput = () => act(() => {});
one("#worlds").onchange = ({ target: { value } }) => pauseAnd(() => beginAsChecked(Number(value)));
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
    event.key === " " ? "button, summary, select, [type=search]" : "input, select",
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

// Plays Figure 8 of the Raft paper for recording.rs, which calls `nextFrame` before each frame.
const FRAME_MS = 80;
// The times for which the first step, the mistake and the violation stand still, to be read.
const START_MS = 1200;
const MISTAKE_MS = 4000;
const END_MS = 5000;

// The page's time passes only in `nextFrame`, so a slow machine records the same film.
let animate;
window.requestAnimationFrame = callback => (animate = callback);
await until("the page asks for a frame", () => animate);
let now = Math.ceil(performance.now());
animate(now);

async function passTime() {
  now += FRAME_MS;
  animate(now);
  await settled();
  // A colour that changes gradually would cost many bytes.
  for (const animation of document.getAnimations()) animation.finish();
}

async function* playUntil(isReached) {
  while (!isReached()) {
    yield FRAME_MS;
    await passTime();
  }
}

async function* frames() {
  one("#speed").value = "4×";
  // Each step scrolls the diagram, and changes the code. Both cost many bytes, so the film skips the
  // prefix, and shows code only at the mistake.
  await click("#step-p9");
  await click(".tabs button", "History");
  await click("#play");
  yield START_MS;
  yield* playUntil(() => one(".mistake[aria-current]"));
  await click(".tabs button", "Code");
  yield MISTAKE_MS;
  await click(".tabs button", "History");
  yield* playUntil(() => text("#play") === "Play");
  yield END_MS;
  expect(violated().includes("State Machine Safety"), "the film ends with the violation");
}

const film = frames();
// Draws a frame, and returns the milliseconds for which it is shown, or nothing after the last.
window.nextFrame = async () => (await film.next()).value;

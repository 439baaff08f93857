// Plays Figure 8 of the Raft paper for recording.rs, which calls `nextFrame` before each frame.
const FRAME_MS = 80;
// The times for which the first step, the mistake and the violation stand still, to be read.
const START_MS = 1200;
const MISTAKE_MS = 2400;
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
  for (const animation of document.getAnimations()) {
    animation.pause();
    // A colour that changes gradually would cost many bytes.
    if (animation instanceof CSSTransition) animation.finish();
    else animation.currentTime = animation.age = (animation.age ?? 0) + FRAME_MS;
  }
}

async function* frames() {
  const speed = document.querySelector("#speed");
  speed.stepUp();
  speed.dispatchEvent(new Event("input"));
  const button = '[aria-label="Show me figure-8-counted"]';
  await click(button);
  document.querySelector(button).scrollIntoView({ block: "center" });
  await passTime();
  yield START_MS;
  for (const [selector, pause] of [
    ["#told .mistake", MISTAKE_MS],
    ["#ending", END_MS],
  ]) {
    while (text(selector) === "") {
      expect(text("#play") === "Pause", `the show goes on until ${selector}`);
      yield FRAME_MS;
      await passTime();
    }
    yield pause;
  }
  expect(text("#violation").includes("State Machine Safety"), "the film ends with the violation");
}

const film = frames();
// Draws a frame, and returns the milliseconds for which it is shown, or nothing after the last.
window.nextFrame = async () => (await film.next()).value;

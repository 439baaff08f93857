// Uses the page as a reader does, and leaves the result in its title.
try {
  const expect = (truth, what) => { if (!truth) throw new Error(what); };
  const colorAt = (x, y) => "#" + [...pen.getImageData(x, y, 1, 1).data.slice(0, 3)].map(byte => byte.toString(16).padStart(2, "0")).join("");
  const enter = (id, value, event) => { $(id).value = value; $(id).dispatchEvent(new Event(event)); draw(); };
  const pointAt = (x, y) => canvas.dispatchEvent(new PointerEvent("pointermove", { clientX: x, clientY: y + canvas.getBoundingClientRect().top }));

  const last = involved(report.findings[0]).at(-1), [x, y] = [pixel(last.from) + 3, rowY(last) + 1];
  expect(colorAt(x, y) === colors.conflict, "the page opens on the conflict");
  pointAt(x, y);
  expect($("detail").textContent.includes(last.text), "pointing describes an operation");
  expect(paths.flat().length > 1000, "there is an order");
  expect(paths.every(path => path.every((one, at) => one.from <= one.point && one.point <= one.to && !(path[at + 1]?.point < one.point))), "its points are in order, within their bars");

  const before = view[1] - view[0];
  $("in").click();
  expect(Math.abs(2 * (view[1] - view[0]) - before) < 1e-6, "zooming halves the range");

  enter("search", "-> ?", "input");
  $("search").dispatchEvent(new KeyboardEvent("keydown", { key: "Enter" }));
  draw();
  expect($("matches").textContent === `2 of ${operations.filter(one => one.outcome === "unknown").length}`, "the search steps through its matches");
  expect(colorAt(LEFT + width() - 1, rowY(selected) + 1) === colors.unknown, "an unknown outcome is open to the right");

  enter("search", "", "input");
  enter("key", "", "change");
  enter("axis", "time", "change");
  $("fit").click();
  pointAt(pixel(faults[0].x), TOP - 8);
  expect($("detail").textContent.endsWith('/script> n1"'), "a fault is marked, and its text is only text");

  // The fastest of many frames, so that a busy machine does not count. Reading a pixel forces the painting.
  const frame = Math.min(...Array.from({ length: 30 }, () => {
    const start = performance.now();
    pan(1);
    draw();
    colorAt(0, 0);
    return performance.now() - start;
  }));
  expect(shown.length === 10000 && frame < 250, `all operations are drawn in ${frame} ms`);
  setView(extent[0], shown[200].from);
  const processes = rows.map(lane => Number(lane.all[0].client));
  expect(rows.some(lane => lane.all[0].to === Infinity) && processes.every((one, at) => !(processes[at + 1] < one)), "rows are sorted by process");
  document.title = `passed: ${frame.toFixed(1)} ms for a frame`;
} catch (error) {
  document.title = `failed: ${error.message}`;
}

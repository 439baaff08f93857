// Helpers that find and make elements, and one for the page's address.
"use strict";
const one = (selector, within = document) => within.querySelector(selector);
const all = (selector, within = document) => [...within.querySelectorAll(selector)];

function element(tag, properties = {}, ...children) {
  const made = Object.assign(document.createElement(tag), properties);
  made.append(...children);
  return made;
}

// A browser limits how often a page may change its address.
const ADDRESS_MS = 400;

// Returns a function that calls `write` at once, or at the end of a pause after the last such call.
function throttled(write) {
  let isPausing = false, isDue = false;
  return function request() {
    isDue = isPausing;
    if (isPausing) return;
    isPausing = true;
    write();
    setTimeout(() => {
      isPausing = false;
      if (isDue) request();
    }, ADDRESS_MS);
  };
}

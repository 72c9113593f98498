// Functions that the tests evaluate in the page. Each returns false or undefined until it can do its work. They find
// and use an element in one step, so that a live update cannot replace it in between.
/* oxlint-disable no-unused-vars -- the Go tests call them */

const textOf = (element) => element.innerText.replace(/\s+/g, " ").trim();

const visible = (root, selector) => [...root.querySelectorAll(selector)].filter((e) => e.checkVisibility());

const controls = (selector) => visible(document.querySelector("dialog[open]") ?? document, selector);

const shows = (selector, texts) => visible(document, selector).some((e) => texts.every((t) => textOf(e).includes(t)));

const field = (name) => controls("input, select, textarea").find((e) => e.name === name);

const valueOf = (name) => field(name)?.value;

function fill(name, value) {
  const e = field(name);
  if (!e) return false;
  if (e.type === "checkbox") e.checked = value !== "";
  else if ((e.value = value) !== e.value) return false; // a select without that option
  for (const type of ["input", "change"]) e.dispatchEvent(new Event(type, { bubbles: true }));
  return true;
}

// activate clicks e. If that starts a navigation, it marks the document so that the test waits for the next one.
function activate(e) {
  if (!e || e.disabled) return false;
  const leave = (event) => {
    const target = event.type === "submit" ? event.target : e.closest("a[href]:not([download], [href^='#'])");
    const method = event.submitter?.getAttribute("formmethod") ?? target?.getAttribute("method");
    if (target && method !== "dialog" && !event.defaultPrevented) document.leaving = true;
  };
  for (const type of ["click", "submit"]) addEventListener(type, leave);
  e.click();
  for (const type of ["click", "submit"]) removeEventListener(type, leave);
  return true;
}

const click = (row, label) =>
  activate(controls("a, button, summary").find((e) =>
    (textOf(e) === label || e.ariaLabel === label) && (!row || (e.closest("tr") && textOf(e.closest("tr")).includes(row)))));

const submit = (selector) =>
  activate(visible(document, `${selector} button`).findLast((e) => e.type === "submit" && e.formMethod !== "dialog"));

async function request(url, pairs) {
  const body = new URLSearchParams();
  for (let i = 0; i < pairs?.length; i += 2) body.append(pairs[i], pairs[i + 1]);
  const response = await fetch(url, pairs ? { method: "POST", body } : {});
  return `${response.status} ${await response.text()}`;
}

// settled waits until the page has been drawn in the given theme.
async function settled(theme) {
  for (let i = 0; i < 2; i++) await new Promise(requestAnimationFrame);
  return matchMedia(`(prefers-color-scheme: ${theme})`).matches &&
    !document.getAnimations().some((a) => a instanceof CSSTransition);
}

// cutOff describes what does not fit into the open dialog or, without one, into the page. It returns "" if all does.
function cutOff() {
  const dialog = document.querySelector("dialog[open]"), root = dialog ?? document.documentElement;
  const describe = (e, problem) => `${e.localName}.${e.className} ${problem}: ${textOf(e).slice(0, 60)}`;
  const isAbbreviated = (e) => e.matches("td.clip"); // the preview of a value
  const boxes = [root, ...visible(root, ".card, .stat, .tabs, .notice, .facts > *, th, td, label, h1, h2, p, summary > *")];
  return [
    ...boxes.filter((e) => e.scrollWidth > e.clientWidth + 1 && e.clientWidth > 1 && !isAbbreviated(e))
      .map((e) => describe(e, `is ${e.scrollWidth - e.clientWidth} pixels too narrow`)),
    ...visible(root, "td, dd, summary > *").filter((e) => textOf(e).length > 16 && e.getBoundingClientRect().width < 90)
      .map((e) => describe(e, "is squeezed")),
    ...visible(root, "dialog .buttons > *").filter((e) => e.getBoundingClientRect().bottom > root.getBoundingClientRect().bottom)
      .map((e) => describe(e, "is below the dialog's edge")),
  ].slice(0, 8).join("\n");
}

// onOneLine reports whether an element shows exactly text, unbroken and whole.
const onOneLine = (text) => visible(document, "main *").some((e) => {
  const range = document.createRange();
  range.selectNodeContents(e);
  return e.textContent === text && range.getClientRects().length === 1 &&
    range.getBoundingClientRect().width <= e.getBoundingClientRect().width;
});

// Lists of records: copying values, choosing columns and receiving events. It needs console.js.
"use strict";

on("click", "[data-copy]", async (button) => {
  const source = button.previousElementSibling;
  try {
    await navigator.clipboard.writeText(source.textContent);
    button.classList.add("copied");
    setTimeout(() => button.classList.remove("copied"), 1000);
  } catch {
    getSelection().selectAllChildren(source); // the clipboard requires HTTPS or loopback
  }
});

// A data-column button adds its field to the columns of the list, or removes it. A record's own page returns to its list.
on("click", "[data-column]", (button) => {
  const list = button.closest("[data-list]").dataset.list, field = button.dataset.column;
  const previous = document.referrer && new URL(document.referrer);
  const url = previous.origin === origin && previous.pathname === list ? previous : new URL(list || location, location);
  const columns = url.searchParams.getAll("column");
  url.searchParams.delete("column");
  for (const name of columns.includes(field) ? columns.filter((c) => c !== field) : [...columns, field].slice(-8)) {
    url.searchParams.append("column", name);
  }
  url.hash = button.closest("[data-record]")?.dataset.record ?? "";
  location.assign(url);
});

// The fragment of the URL names the record that stays open, so that the user can choose further columns.
let namedRecord = location.hash.slice(1);
function openNamedRecord() {
  const record = namedRecord && document.querySelector(`[data-record="${CSS.escape(namedRecord)}"]`);
  if (!record) return;
  [record.open, namedRecord] = [true, ""];
  record.scrollIntoView({ block: "nearest" });
}
openNamedRecord();

// A data-events element receives HTML fragments as server-sent events. Its data-state is running, paused or done.
function applyEvent({ mode, target, html = "" }) {
  const element = document.getElementById(target);
  if (mode === "replace") {
    Idiomorph.morph(element, html, { morphStyle: "innerHTML" });
    return;
  }
  element.insertAdjacentHTML(mode === "prepend" ? "afterbegin" : "beforeend", html);
  while (element.children.length > (element.dataset.keep ?? Infinity)) {
    (mode === "prepend" ? element.lastElementChild : element.firstElementChild).remove();
  }
  openNamedRecord();
}

all("[data-events]").forEach((element) => {
  const button = document.querySelector("[data-pause]"), label = button?.textContent;
  let source;
  function stop(state) {
    source.close();
    element.dataset.state = state;
    if (button) button.textContent = "Resume";
    if (button) button.hidden = state === "done";
  }
  function start() {
    element.dataset.state = "running";
    if (button) button.textContent = label;
    source = new EventSource(element.dataset.events);
    source.onopen = () => showProblem("");
    source.onerror = () => {
      stop("paused");
      showProblem("The connection to the console's node was lost or rejected, so this view has stopped.");
    };
    source.onmessage = ({ data }) => {
      const event = JSON.parse(data);
      if (event.mode === "error") showProblem(event.error);
      if (event.target) applyEvent(event);
      else stop(event.mode === "done" ? "done" : "paused");
    };
  }
  button?.addEventListener("click", () => (element.dataset.state === "running" ? stop("paused") : start()));
  addEventListener("pagehide", () => element.dataset.state === "running" && stop("paused"));
  start();
});

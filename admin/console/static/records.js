// Lists of records: copying values, choosing columns and receiving events. It needs console.js.
"use strict";

// copyText puts text on the clipboard. The asynchronous API requires HTTPS or loopback.
async function copyText(text) {
  if (navigator.clipboard) return navigator.clipboard.writeText(text);
  const provide = (event) => {
    event.clipboardData.setData("text/plain", text);
    event.preventDefault();
  };
  addEventListener("copy", provide);
  const copied = document.execCommand("copy");
  removeEventListener("copy", provide);
  if (!copied) throw new Error("the browser did not copy the text");
}

// A data-copy button copies the preceding element. Its data-exact attribute, in JSON, takes precedence over its text.
on("click", "[data-copy]", async (button) => {
  const source = button.previousElementSibling, exact = source.dataset.exact;
  try {
    await copyText(exact ? JSON.parse(exact) : source.textContent);
    button.classList.add("copied");
    setTimeout(() => button.classList.remove("copied"), 1000);
  } catch {
    getSelection().selectAllChildren(source);
  }
});

// A data-column button adds its field to the columns of the list, or removes it. A record's own page returns to its list.
on("click", "[data-column]", (button) => {
  const list = button.closest("[data-list]").dataset.list, field = button.dataset.column;
  const previous = document.referrer && new URL(document.referrer);
  const url = previous.origin === origin && previous.pathname === list ? previous : new URL(list || location, location);
  const columns = url.searchParams.getAll("column");
  if (columns.length >= 8 && !columns.includes(field)) {
    showProblem("A list can have at most 8 columns. Remove one first.");
    return document.getElementById("offline").scrollIntoView({ block: "nearest" });
  }
  url.searchParams.delete("column");
  for (const name of columns.includes(field) ? columns.filter((c) => c !== field) : [...columns, field]) {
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

function applyEvent({ mode, target, html = "" }) {
  const element = document.getElementById(target);
  if (mode === "replace") {
    Idiomorph.morph(element, html, { morphStyle: "innerHTML" });
    return;
  }
  element.insertAdjacentHTML(mode === "prepend" ? "afterbegin" : "beforeend", html);
  const keep = element.dataset.keep ?? Infinity;
  // Gap marks have their own allowance, so that they displace no row.
  while (element.querySelectorAll(":scope > :not(.gap)").length > keep || element.children.length > 2 * keep) {
    (mode === "prepend" ? element.lastElementChild : element.firstElementChild).remove();
    element.dataset.trimmed = `Older rows were removed. This list keeps the latest ${keep}.`;
  }
  openNamedRecord();
}

// markGap adds a row with text to the top of a list or a table's body.
function markGap(list, text) {
  const inTable = list.tagName === "TBODY";
  const mark = inTable ? list.insertRow(0) : list.insertBefore(document.createElement("p"), list.firstChild);
  mark.className = "gap";
  (inTable ? Object.assign(mark.insertCell(), { colSpan: 99 }) : mark).textContent = text;
}

// rememberList puts the start of a tail's list in the URL and in the field "from". The list then returns after a change
// of columns, Back or a reload. position is where the tail continues; see tailer.position. An in-memory topic has none.
function rememberList(field, position) {
  const rows = [...all("#rows > [data-record]")];
  let from = rows.length > 0 ? "memory" : "";
  if (position) {
    // Until rows are removed, the list starts where it first did, which keeps the marks of its gaps.
    const selection = position.split(".")[0];
    const isWhole = field.value.startsWith(`${selection}.`) && !document.getElementById("rows").dataset.trimmed;
    const offsets = (isWhole ? field.value : position).split(".").slice(1);
    for (const row of rows) {
      const [shard, offset] = row.dataset.record.split(":"), i = selection.startsWith("all") ? shard : 0;
      if (i < offsets.length) offsets[i] = offsets[i] < 0 ? offset : Math.min(offsets[i], offset);
    }
    from = [selection, ...offsets].join(".");
  }
  if (!from || from === field.value) return;
  field.value = from;
  for (const link of all("a[data-keep-list]")) link.href = withParameter(link.href, "from", from);
  history.replaceState(history.state, "", withParameter(location.href, "from", from));
}

function withParameter(address, name, value) {
  const url = new URL(address, location);
  if (value) url.searchParams.set(name, value);
  else url.searchParams.delete(name);
  return url;
}

// silenceMillis is how long a stream may go without a heartbeat, which the server sends every second.
const silenceMillis = 15000;

// A data-events element receives HTML fragments as server-sent events. Its data-state is running, paused, failed or
// done.
all("[data-events]").forEach((element) => {
  const button = document.querySelector("[data-pause]"), label = button?.textContent;
  const status = element.querySelector("#status, #tail-status"), from = element.querySelector("[name=from]");
  let source, watchdog, position, wasOpen = false, resumesOnShow = false;
  function setState(state, text) {
    element.dataset.state = state;
    if (status) status.textContent = text;
    if (button) [button.textContent, button.hidden] = [state === "running" ? label : "Resume", state === "done"];
  }
  function stop(state) {
    source.close();
    clearTimeout(watchdog);
    setState(state, state === "paused" ? "Paused." : "Stopped.");
  }
  function fail(message = "The connection to the console's node was lost or rejected, so this view has stopped.") {
    stop("failed");
    showProblem(message);
  }
  function expectHeartbeat() {
    clearTimeout(watchdog);
    watchdog = setTimeout(fail, silenceMillis);
  }
  function start() {
    setState("running", "Connecting…");
    source = new EventSource(wasOpen ? withParameter(element.dataset.events, "from", position) : element.dataset.events);
    expectHeartbeat();
    source.addEventListener("heartbeat", expectHeartbeat);
    source.onopen = () => showProblem("");
    source.onerror = () => fail();
    let hasGap = wasOpen && !position;
    source.onmessage = ({ data }) => {
      const event = JSON.parse(data);
      if (event.mode === "error") return fail(event.error);
      if (event.mode === "done") return stop("done");
      if (hasGap) markGap(element.querySelector("[data-keep]"), "Anything that arrived while this view was stopped is missing.");
      applyEvent(event);
      [wasOpen, hasGap, position] = [true, false, event.position];
      if (from) rememberList(from, position);
    };
  }
  button?.addEventListener("click", () => (element.dataset.state === "running" ? stop("paused") : start()));
  // The browser may keep the page for Back. A search has no status, and cannot be resumed.
  addEventListener("pagehide", () => {
    resumesOnShow = element.dataset.state === "running" && Boolean(status);
    if (element.dataset.state === "running") stop("paused");
  });
  addEventListener("pageshow", () => resumesOnShow && start());
  start();
});

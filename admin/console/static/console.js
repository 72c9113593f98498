// Behaviour that templates select with data attributes.
"use strict";

const all = (selector) => document.querySelectorAll(selector);

function on(type, selector, handle) {
  document.addEventListener(type, (event) => {
    const element = event.target.closest?.(selector);
    if (element) handle(element, event);
  });
}

// showProblem explains why the page is not updating. An empty message hides the notice.
function showProblem(message) {
  const notice = document.getElementById("offline");
  notice.textContent = message;
  notice.hidden = !message;
}

const unreachable = "The console's node is not responding, so this page is out of date. Retrying…";

on("click", "[data-theme-toggle]", () => {
  const root = document.documentElement;
  const dark = root.dataset.theme === "system" ? matchMedia("(prefers-color-scheme: dark)").matches
    : root.dataset.theme === "dark";
  root.dataset.theme = dark ? "light" : "dark";
  localStorage.setItem("felix-theme", root.dataset.theme);
  redrawCharts();
});

on("click", "[data-dialog]", (button) => document.getElementById(button.dataset.dialog).showModal());
on("click", "[data-close]", (button) => button.closest("dialog").close());
all("dialog[data-open]").forEach((dialog) => dialog.showModal());
// A reload must not open a dialog that the user has closed.
all("dialog[data-open]").forEach((dialog) => dialog.addEventListener("close", () => {
  const url = new URL(location);
  url.searchParams.delete("dialog");
  history.replaceState(history.state, "", url);
}));

on("change", "[data-submit]", (field) => field.form.requestSubmit());

// A data-when="name=value" element is shown, and its fields are submitted, only while that field has that value.
function updateConditions() {
  all("[data-when]").forEach((element) => {
    const [name, value] = element.dataset.when.split("=");
    element.hidden = element.closest("form").elements[name].value !== value;
    element.querySelectorAll("input, textarea").forEach((field) => (field.disabled = element.hidden));
  });
}
on("input", "select", updateConditions);
updateConditions();

// A link with data-fields carries a field of its form.
on("click", "a[data-fields]", (link) => {
  const url = new URL(link.href), name = link.dataset.fields;
  url.searchParams.set(name, link.closest("form").elements[name].value);
  link.href = url;
});

// A rule form suggests only the objects on which its action can be granted.
function updateSuggestions() {
  all("option[data-actions]").forEach((option) => {
    option.disabled = !option.dataset.actions.split(" ").includes(option.closest("form").elements.allow.value);
  });
}
on("input", "[name=allow]", updateSuggestions);
updateSuggestions();

// The download attribute would hide an error page or save it. The response itself makes the browser save a file.
on("click", "a[download]", (link, event) => {
  event.preventDefault();
  location.assign(link.href);
});

// Enter in a field above a text area moves there, instead of sending the form with an empty text.
on("keydown", "form[method=post] input", (input, event) => {
  const fields = [...input.form.elements];
  const next = fields.slice(fields.indexOf(input)).find((field) => field.type === "textarea");
  if (event.key === "Enter" && !event.isComposing && next) {
    event.preventDefault();
    next.focus();
  }
});

on("input", "[data-confirm]", (input) => {
  const name = input.dataset.confirm;
  input.setCustomValidity(input.value.trim() === name ? "" : `Type ${name} to confirm.`);
});

// The server applies a form once for each form_id. Back may load the page again and refill its fields, so it must restore
// the ID too.
const cameBack = performance.getEntriesByType("navigation")[0]?.type === "back_forward";
const formID = (cameBack && history.state?.formID) || document.querySelector("[name=form_id]")?.value;
all("[name=form_id]").forEach((field) => (field.value = formID));
history.replaceState({ formID }, "");

// The tab keeps the text of a data-draft form until that has been applied, so that it outlasts a restart of the node. An
// error page in place of the form shows it.
const draftKey = `felix-draft ${document.getElementById("signout")?.dataset.user} ${location.pathname}`;
const draftFields = (form) => [...form.querySelectorAll("textarea, input:not([type]), input[type=number]")];
on("input", "[data-draft]", (form) => {
  try {
    sessionStorage.setItem(draftKey, JSON.stringify(Object.fromEntries(draftFields(form).map((f) => [f.name, f.value]))));
  } catch {
    sessionStorage.removeItem(draftKey); // the text is too large, and an older one must not return
  }
});
on("submit", "[data-draft]", () => sessionStorage.setItem("felix-sent-draft", draftKey));
on("submit", "#signout", () => sessionStorage.clear());
if (document.getElementById("flash")) sessionStorage.removeItem(sessionStorage.getItem("felix-sent-draft"));
sessionStorage.removeItem("felix-sent-draft");
for (const [name, text] of Object.entries(JSON.parse(sessionStorage.getItem(draftKey)) ?? {})) {
  const field = document.querySelector("[data-draft]")?.elements[name], shown = document.getElementById("draft");
  if (field && !field.value) field.value = text;
  if (!shown || !text) continue;
  const element = (tag, textContent) => Object.assign(document.createElement(tag), { textContent });
  shown.lastElementChild.append(element("dt", name), element("dd", text));
  shown.hidden = false;
}

// A data-preview form holds the inputs of a preview, which the page's other forms confirm. An edit withdraws their
// buttons until the next preview.
function withdrawConfirmations() {
  const preview = document.querySelector("[data-preview] button:not([type])").textContent;
  const notice = () => Object.assign(document.createElement("p"), {
    className: "notice warn", role: "status", textContent: `The inputs have changed. Choose ${preview} again.`,
  });
  for (const form of all("main form[method=post]:not([data-preview])")) {
    const dialog = form.closest("dialog");
    if (dialog) {
      all(`[data-dialog="${dialog.id}"]`).forEach((button) => button.replaceWith(notice()));
      dialog.remove();
    } else {
      form.replaceWith(notice());
    }
  }
}
on("input", "[data-preview]", withdrawConfirmations);

// "Proceed anyway" applies only to the values that the warning was about.
on("input", "form[method=post]", (form, { target }) => {
  if (!["force", "confirm"].includes(target.name)) form.elements.force?.closest("label").remove();
});

// Back restores edited fields without an input event.
function isEdited(field) {
  if (field.options) return field.selectedIndex !== Math.max(0, [...field.options].findIndex((o) => o.defaultSelected));
  if (field.type === "checkbox" || field.type === "radio") return field.checked !== field.defaultChecked;
  return field.value !== field.defaultValue;
}
addEventListener("pageshow", () => setTimeout(() => {
  if ([...all("[data-preview] :is(input, select, textarea)")].some(isEdited)) withdrawConfirmations();
}));

document.addEventListener("keydown", (event) => {
  const search = document.querySelector("input[type=search]");
  if (event.key === "/" && search && !event.target.closest("input, textarea, select")) {
    event.preventDefault();
    search.focus();
  }
});

// A data-refresh element is fetched again from the page's URL. Morphing preserves focus, selection and open details.
Idiomorph.defaults.callbacks.beforeAttributeUpdated = (name) => name !== "open";
Idiomorph.defaults.callbacks.beforeNodeMorphed = (node) => !node.dataset?.chart && node.name !== "form_id";

// highlight outlines an element whose data-highlight attribute has changed.
function highlight(element) {
  const colour = getComputedStyle(element).borderTopColor;
  element.animate({ outline: [`3px solid ${colour}`, "3px solid transparent"], outlineOffset: ["2px", "2px"] }, 6000);
}

async function refresh(regions) {
  let response, text;
  try {
    response = await fetch(location.href, { headers: { "HX-Request": "true" }, signal: AbortSignal.timeout(15000) });
    text = await response.text();
  } catch {
    return showProblem(unreachable);
  }
  if (response.headers.has("HX-Redirect")) return location.assign(response.headers.get("HX-Redirect"));
  if (!response.ok) return showProblem(`This page is out of date. ${text}`);
  const page = new DOMParser().parseFromString(text, "text/html");
  if (regions.some((region) => !page.getElementById(region.id))) return location.replace(location.pathname + location.search);
  const before = new Map([...all("[data-highlight]")].map((e) => [e.id, e.dataset.highlight]));
  for (const region of regions) {
    Idiomorph.morph(region, page.getElementById(region.id).innerHTML, { morphStyle: "innerHTML" });
    collectSamples(region);
  }
  all("[data-highlight]").forEach((e) => before.get(e.id) !== e.dataset.highlight && highlight(e));
  showProblem("");
}

// One request refreshes all regions, at the interval of the first.
(async (regions) => {
  while (regions.length > 0) {
    await new Promise((resolve) => setTimeout(resolve, 1000 * regions[0].dataset.refresh));
    if (!document.hidden) await refresh(regions);
  }
})([...all("[data-refresh]")]);

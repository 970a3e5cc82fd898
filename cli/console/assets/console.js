// Adds updates and shortcuts to pages that also work without scripts.
import { followPointer } from "./charts.js";
import { keepCurrent, searchWhileTyping } from "./live.js";
import { follow } from "./tail.js";

function switchTheme() {
  const { dataset } = document.documentElement;
  const system = matchMedia("(prefers-color-scheme: dark)").matches ? "dark" : "light";
  const other = (dataset.theme || system) === "dark" ? "light" : "dark";
  dataset.theme = other === system ? "" : other;
  localStorage.setItem("theme", dataset.theme);
}

function focusSearch(event) {
  const field = document.querySelector("input[name=q], input[name=filter]");
  if (event.key === "/" && field && !event.target.matches("input, textarea, select")) {
    event.preventDefault();
    field.focus();
  }
}

function showExample({ target }) {
  const field = target.form?.querySelector("input[data-examples]");
  if (target.name === "kind" && field) {
    field.placeholder = JSON.parse(field.dataset.examples)[target.selectedIndex];
  }
}

// A double click must not publish or redrive twice.
function submitOnce(event) {
  const form = event.target;
  if (form.method !== "post") return;
  if (form.ariaBusy) event.preventDefault();
  form.ariaBusy = "true";
}

document.getElementById("theme")?.addEventListener("click", switchTheme);
document.addEventListener("keydown", focusSearch);
document.addEventListener("change", showExample);
document.addEventListener("submit", submitOnce);
addEventListener("pageshow", () => {
  for (const form of document.forms) form.ariaBusy = null;
});
followPointer();
searchWhileTyping();
if (document.querySelector("main[data-live]")) keepCurrent();
if (document.getElementById("tail")) follow();

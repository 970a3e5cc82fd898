// Keeps a page current: fetches it again, and changes only what differs, so that the focus, the
// scroll position and the text of fields remain.
const INTERVAL_MS = 2000;
// A hidden tab still shows the number of problems in its title.
const HIDDEN_INTERVAL_MS = 30000;
const TYPING_MS = 150;
const ANSWER_MS = 20000;

let newest = 0;

function patch(node, wanted) {
  if (node.nodeName !== wanted.nodeName) {
    node.replaceWith(wanted);
  } else if (node.nodeType !== Node.ELEMENT_NODE) {
    if (node.nodeValue !== wanted.nodeValue) node.nodeValue = wanted.nodeValue;
  } else if (!node.isEqualNode(wanted)) {
    for (const name of node.getAttributeNames()) {
      if (!wanted.hasAttribute(name) && name !== "open") node.removeAttribute(name);
    }
    for (const { name, value } of wanted.attributes) {
      if (node.getAttribute(name) !== value) node.setAttribute(name, value);
    }
    const present = [...node.childNodes];
    const children = [...wanted.childNodes];
    for (const [at, child] of children.entries()) {
      if (present[at]) patch(present[at], child);
      else node.append(child);
    }
    for (const extra of present.slice(children.length)) extra.remove();
  }
}

function show(page) {
  const main = document.querySelector("main");
  const focused = document.activeElement.closest("tbody a")?.href;
  patch(main, page.querySelector("main"));
  document.title = page.title;
  // The focus follows a row that has changed its place.
  if (focused && document.activeElement.href !== focused) {
    const links = [...main.querySelectorAll("tbody a")];
    links.find((link) => link.href === focused)?.focus({ preventScroll: true });
  }
  document.dispatchEvent(new Event("refreshed"));
}

function report(problem) {
  const banner = document.getElementById("offline");
  if (banner.textContent !== problem) banner.textContent = problem;
  banner.hidden = !problem;
}

async function refresh() {
  const own = ++newest;
  try {
    const response = await fetch(location.href, { signal: AbortSignal.timeout(ANSWER_MS) });
    const page = new DOMParser().parseFromString(await response.text(), "text/html");
    if (own !== newest) return;
    if (response.status === 401) {
      report("The console has another token now, so this page is out of date. Reload it to sign in.");
    } else if (response.ok) {
      show(page);
      report("");
    } else {
      const cause = page.querySelector("main > .alert")?.textContent ?? `Status ${response.status}`;
      report(`This page is out of date. ${cause}`);
    }
  } catch {
    report("The console does not answer, so this page is out of date.");
  }
}

export function searchWhileTyping() {
  let timer;
  document.addEventListener("input", ({ target }) => {
    if (target.name !== "q") return;
    clearTimeout(timer);
    timer = setTimeout(() => {
      history.replaceState(null, "", `?${new URLSearchParams(new FormData(target.form))}`);
      refresh();
    }, TYPING_MS);
  });
}

export async function keepCurrent() {
  const button = document.getElementById("live");
  button.addEventListener("click", () => {
    button.ariaPressed = String(button.ariaPressed === "false");
  });
  let refreshed = Date.now();
  // A page that is live only while a change runs says when that has ended.
  while (document.querySelector("main[data-live]")) {
    await new Promise((resolve) => setTimeout(resolve, INTERVAL_MS));
    const isDue = !document.hidden || Date.now() - refreshed > HIDDEN_INTERVAL_MS;
    // An update would change the text that the user is about to copy.
    if (isDue && button.ariaPressed === "true" && getSelection().isCollapsed) {
      await refresh();
      refreshed = Date.now();
    }
  }
  button.hidden = true;
}

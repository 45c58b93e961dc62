// Fetches the page again and changes only the nodes that differ, which keeps the focus, the scroll
// positions and text selections. The pages also work without this script.
const interval = 1500;
const timeout = 10000;
const form = document.querySelector("form");
const status = document.querySelector("#status");
const main = document.querySelector("main");
let timer;
let latestRequest = 0;

async function fetchPage() {
  const response = await fetch(location.href, { signal: AbortSignal.timeout(timeout) });

  // The page of a deleted object says so.
  if (!response.ok && response.status !== 404) throw new Error(response.statusText);

  return new DOMParser().parseFromString(await response.text(), "text/html");
}

// patch makes a node equal to another.
function patch(node, next) {
  if (node.isEqualNode(next)) return;

  if (node.nodeName !== next.nodeName || node.nodeType !== Node.ELEMENT_NODE) {
    node.replaceWith(next);
    return;
  }

  for (const name of node.getAttributeNames()) {
    if (!next.hasAttribute(name)) node.removeAttribute(name);
  }
  for (const { name, value } of next.attributes) {
    if (node.getAttribute(name) !== value) node.setAttribute(name, value);
  }

  const children = [...node.childNodes];
  const nextChildren = [...next.childNodes];

  children.slice(nextChildren.length).forEach((child) => child.remove());
  nextChildren.forEach((child, i) => (i < children.length ? patch(children[i], child) : node.append(child)));
}

// target identifies a link or a button by what it does.
function target(element) {
  return element.getAttribute("href") ?? element.getAttribute("aria-label");
}

// show keeps the focus on the same link when rows change places, so that Enter opens what was chosen.
function show(page) {
  const focused = document.activeElement;
  const isControl = main.contains(focused) && focused.matches("a, button");
  const chosen = target(focused);
  const sectionID = focused.closest("section")?.id;

  document.title = page.title;
  patch(status, page.querySelector("#status"));
  patch(main, page.querySelector("main"));

  if (!isControl || (focused.isConnected && target(focused) === chosen)) return;

  const section = document.getElementById(sectionID) ?? main;
  const moved = [...section.querySelectorAll("a, button")].find((element) => target(element) === chosen);
  (moved ?? section).focus({ preventScroll: true });
}

function showStale(cause) {
  status.className = "stale";
  status.textContent = "Stale data: " + cause;
  document.title = "Stale data · Keel";
  document.querySelector("#problems .card p")?.replaceChildren("Unknown.");
}

async function refresh() {
  const request = ++latestRequest;
  const page = await fetchPage().catch(() => null);
  if (request !== latestRequest) return;

  if (!page) {
    showStale("keel ui is not responding. If you restarted it, open its new URL.");
  } else if (!page.querySelector("main")) {
    showStale("keel ui has no such page any more. Open the URL that it printed.");
  } else {
    show(page);
  }

  if (!document.hidden) refreshIn(interval);
}

function refreshIn(delay) {
  clearTimeout(timer);
  timer = setTimeout(refresh, delay);
}

form.addEventListener("input", () => {
  history.replaceState(null, "", "?" + new URLSearchParams(new FormData(form)));
  latestRequest++;
  refreshIn(150);
});

main.addEventListener("click", async ({ target: button }) => {
  if (!button.matches(".remedy button")) return;

  await navigator.clipboard.writeText(button.previousElementSibling.textContent);
  button.className = "copied";
  refreshIn(interval); // which takes the class away again
});

document.addEventListener("keydown", (event) => {
  const modified = event.ctrlKey || event.metaKey || event.altKey;
  if (event.key !== "/" || modified || event.target === form.q) return;

  event.preventDefault();
  form.q.focus();
});

document.addEventListener("visibilitychange", () => refreshIn(0));
refreshIn(interval);

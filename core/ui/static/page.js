// Fetches the page again and replaces only the parts that changed, which keeps the
// focus, the scroll positions and most text selections.
const interval = 1500;
const timeout = 10000;
const form = document.querySelector("form");
const status = document.querySelector("#status");
let timer;
let latestRequest = 0;

async function fetchPage() {
  const response = await fetch(location.href, { signal: AbortSignal.timeout(timeout) });
  if (!response.ok) throw new Error(response.statusText);
  return new DOMParser().parseFromString(await response.text(), "text/html");
}

function show(page) {
  const parts = page.querySelectorAll("[data-live]");
  document.querySelectorAll("[data-live]").forEach((part, i) => {
    if (part.isEqualNode(parts[i])) return;
    part.className = parts[i].className;
    part.replaceChildren(...parts[i].childNodes);
  });
}

async function refresh() {
  const request = ++latestRequest;
  const page = await fetchPage().catch(() => null);
  if (request !== latestRequest) return;
  if (page) {
    show(page);
  } else {
    status.className = "stale";
    status.textContent = "Stale data: keel ui is not responding. If you restarted it, open its new URL.";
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
document.addEventListener("visibilitychange", () => refreshIn(0));
refreshIn(interval);

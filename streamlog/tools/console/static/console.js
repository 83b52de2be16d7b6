// This script refreshes pages, expands records in place, follows a topic live, and shows chart values.
// Everything else is links and forms. No markup is built here: it all comes escaped from the server.
"use strict";

const REFRESH_MS = 5000;
const PENDING_MS = [50, 100, 200, 400, 800, 1000];
const TAIL_MS = 1000;
const TAIL_ROWS_MAX = 200;
const STEP_MS = 10000;
const THEME = "streamlog-theme"; // Applications behind one proxy share their local storage.

const root = document.documentElement;
const one = (selector, within = document) => within.querySelector(selector);
const all = (selector, within = document) => [...within.querySelectorAll(selector)];
const pause = (ms) => new Promise((resolve) => setTimeout(resolve, ms));
const on = (type, selector, handle) =>
  document.addEventListener(type, (event) => {
    const target = event.target.closest?.(selector);
    if (target) handle(target, event);
  });

root.classList.add("js");
if (localStorage[THEME]) root.dataset.theme = localStorage[THEME];

on("click", "#theme", () => {
  const system = matchMedia("(prefers-color-scheme: dark)").matches ? "dark" : "light";
  localStorage[THEME] = root.dataset.theme = (root.dataset.theme ?? system) === "dark" ? "light" : "dark";
});

on("submit", "form[data-confirm]", (form, event) => {
  if (!confirm(form.dataset.confirm)) event.preventDefault();
});

on("keydown", "body", (_, event) => {
  const field = one("[role=search] input:not([type=hidden])");
  if (event.key === "/" && field && !event.target.matches("input, textarea, select")) {
    event.preventDefault();
    field.focus();
  }
});

/** Fetch and parse a page. If that fails, show the reason in the banner and return null. */
async function load(address, fields = {}) {
  const url = new URL(address, location);
  for (const [name, value] of Object.entries(fields)) url.searchParams.set(name, value);
  let page = null;
  let problem = "The console does not answer.";
  try {
    const response = await fetch(url);
    if (response.redirected) location.reload(); // The login has ended.
    const parsed = new DOMParser().parseFromString(await response.text(), "text/html");
    if (response.ok && !response.redirected) page = parsed;
    else problem = `${one("h1", parsed).textContent}: ${one("[role=alert]", parsed).textContent}.`;
  } catch {
    // The banner reports the failure.
  }
  const banner = one("#stale");
  banner.hidden = page !== null || one(".failure") !== null;
  banner.textContent = page ? "" : `${problem} What you see may be out of date.`;
  return page;
}

// Refreshing.

/** Return whether the user is reading or selecting in this part, which a refresh would disturb. */
function isInUse(part) {
  const selection = getSelection();
  return (
    (!selection.isCollapsed && selection.containsNode(part, true)) ||
    one(":active, [aria-expanded=true], .chart svg:hover, .chart svg:focus-visible, .record:hover, .record :focus", part)
  );
}

function replace(part, fresh) {
  const identity = (each) => each.getAttribute("href") ?? each.getAttribute("aria-label") ?? each.parentNode.id;
  const focused = part.contains(document.activeElement) && identity(document.activeElement);
  const states = new Map(all("details[id]", part).map((each) => [each.id, each.open]));
  const forms = all(":checked", part).map((each) => `[name="${each.name}"][value="${each.value}"]`);
  const scrolled = one(".scroll", part)?.scrollLeft;
  part.replaceWith(fresh);
  for (const each of all("details[id]", fresh)) each.open = states.get(each.id) ?? each.open;
  for (const form of forms) one(form, fresh)?.toggleAttribute("checked", true);
  if (scrolled) one(".scroll", fresh)?.scrollTo(scrolled, 0);
  if (focused) all("a, button, summary, svg", fresh).find((each) => identity(each) === focused)?.focus({ preventScroll: true });
}

async function keepFresh() {
  const main = one("main");
  for (let tries = 0; main.dataset.refresh; tries++) {
    if (main.dataset.refresh === "live") tries = -1;
    await pause(tries < 0 ? REFRESH_MS : (PENDING_MS[tries] ?? PENDING_MS.at(-1)));
    if (document.hidden) continue;
    const page = await load(location, { wait: 1 });
    if (page && one(".failure")) return location.reload();
    for (const part of page ? all("[data-live]") : []) {
      const fresh = page.getElementById(part.id);
      if (fresh && !fresh.isEqualNode(part) && !isInUse(part)) replace(part, fresh);
    }
    main.dataset.refresh = page ? one("main", page).dataset.refresh : "live";
  }
}

addEventListener("DOMContentLoaded", keepFresh);

// Records.

on("click", "a[data-expand]", async (row, event) => {
  if (event.ctrlKey || event.metaKey || event.shiftKey) return;
  event.preventDefault();
  const opens = row.ariaExpanded !== "true";
  row.ariaExpanded = opens;
  const page = opens && (await load(row.href));
  one(".record", row.parentNode)?.remove();
  if (page && row.ariaExpanded === "true") row.parentNode.append(one(".record", page));
  else row.ariaExpanded = false;
});

let tailRuns = 0;

on("click", "#tail", async (button) => {
  const run = ++tailRuns;
  button.ariaPressed = button.ariaPressed !== "true";
  if (button.ariaPressed !== "true") return;
  one("#found").removeAttribute("data-live");
  one("#outcome").hidden = true;
  const list = one("#found .records");
  const filter = Object.fromEntries(new FormData(button.form));
  list.replaceChildren(); // Otherwise the gap between the old rows and the live ones would go unnoticed.
  let cursor = "";
  while (run === tailRuns) {
    // Pause while the tab is hidden, and while a record is expanded, since new rows would move it.
    const rests = document.hidden || one("[aria-expanded=true]", list);
    const page = !rests && (await load(button.dataset.source, { ...filter, cursor }));
    if (page && run === tailRuns) {
      const rows = one("ol", page);
      cursor = rows.dataset.cursor;
      list.prepend(...rows.children);
      while (list.children.length > TAIL_ROWS_MAX) list.lastElementChild.remove();
    }
    await pause(TAIL_MS);
  }
});

// Charts: the legend shows the values of the step that is pointed at, else of the last one.

const lastStep = (chart) => (chart.dataset.end - chart.dataset.start) / STEP_MS;

function point(chart, wanted) {
  const [card, last] = [chart.closest(".card"), lastStep(chart)];
  const step = (chart.dataset.step = Math.max(0, Math.min(last, Math.round(wanted ?? last))));
  const time = new Date(Number(chart.dataset.start) + step * STEP_MS).toISOString().slice(11, 19);
  one("time", card).textContent = wanted === undefined ? "" : time;
  one(".pointer", chart).setAttribute("d", wanted === undefined ? "" : `M${(1000 * step) / last},0v100`);
  for (const value of all("[data-values]", card)) value.textContent = value.dataset.values.split("|")[step];
}

on("pointermove", ".chart svg", (chart, event) => {
  const box = chart.getBoundingClientRect();
  point(chart, ((event.clientX - box.left) / box.width) * lastStep(chart));
});
on("keydown", ".chart svg", (chart, event) => {
  const by = { ArrowLeft: -1, ArrowRight: 1 }[event.key];
  if (by) point(chart, Number(chart.dataset.step ?? lastStep(chart)) + by);
});
on("pointerout", ".chart svg", (chart) => point(chart));
on("focusout", ".chart svg", (chart) => point(chart));

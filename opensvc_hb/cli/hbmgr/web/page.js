// Keeps the page of `hbmgr web` up to date. If the node does not answer, the last state stays, marked as old.
"use strict";

const REFRESH_MS = 3000;
const ANSWER_LIMIT_MS = 6000;
const find = (selector, below = document) => below.querySelector(selector);
const findAll = (selector) => [...document.querySelectorAll(selector)];
const hasState = (page) => !find("#verdict.unknown", page);
let answeredAt = Date.now();
let focusPlaceId = null; // the row or the section that had the focus last

// Changes only the nodes that differ, so that a selection and the focus survive.
function update(shown, fresh) {
  if (shown.nodeName !== fresh.nodeName || shown.id !== fresh.id) {
    shown.replaceWith(fresh);
  } else if (shown.nodeType === Node.TEXT_NODE) {
    if (shown.data !== fresh.data) shown.data = fresh.data;
  } else if (!shown.isEqualNode(fresh)) {
    for (const name of shown.getAttributeNames()) if (!fresh.hasAttribute(name)) shown.removeAttribute(name);
    for (const { name, value } of fresh.attributes) shown.setAttribute(name, value);
    const before = [...shown.childNodes];
    const after = [...fresh.childNodes];
    after.forEach((child, index) => (before[index] ? update(before[index], child) : shown.append(child)));
    before.slice(after.length).forEach((child) => child.remove());
  }
}

// A node that has stated no address, for example behind a proxy, gets this page's address with its own name.
function linkNodes() {
  for (const link of findAll("a[data-node]:not([href])")) {
    const address = new URL(location.origin + location.pathname);
    address.hostname = link.dataset.node;
    link.href = address;
  }
}

// An order often removes its own button. The keyboard then goes on from the same row, not from the top.
function keepFocus() {
  if (!focusPlaceId || find("dialog[open]") || document.activeElement.closest("#page, #lost")) return;
  const places = [document.getElementById(focusPlaceId), find("#services")];
  const controls = places.flatMap((place) => [...(place?.querySelectorAll("summary, button") ?? [])]);
  controls.find((control) => control.offsetParent)?.focus({ preventScroll: true });
}

function filterServices() {
  const wanted = find("#filter").value.trim().toLowerCase();
  for (const row of findAll("details")) {
    row.hidden = !find("summary", row).textContent.toLowerCase().includes(wanted);
  }
}

// Nobody scrolls a wall: if long names or many alarms need more room, a page of few services gets smaller.
function fitWindow() {
  if (find("details[open]")) return;
  const root = document.documentElement;
  root.style.fontSize = "";
  if (innerWidth <= 1000 || findAll("details").length > 12) return;
  let size = parseFloat(getComputedStyle(root).fontSize);
  while (root.scrollHeight > innerHeight && size > 13) root.style.fontSize = `${(size -= 0.5)}px`;
}

function show(page) {
  for (const row of findAll("details[open]")) page.getElementById(row.id)?.setAttribute("open", "");
  const hadFocus = document.activeElement !== document.body;
  update(find("#page"), find("#page", page));
  document.title = page.title;
  find("#lost").hidden = true;
  answeredAt = Date.now();
  linkNodes();
  filterServices();
  fitWindow();
  if (hadFocus) keepFocus();
}

function showLost(reason) {
  const seconds = Math.round((Date.now() - answeredAt) / 1000);
  const age = seconds < 100 ? `${seconds} s` : `${Math.round(seconds / 60)} min`;
  document.title = `No answer from ${find("#page").dataset.node}`;
  find("#lost h1").textContent = `${document.title} for ${age}`;
  find("#lost p").textContent = `The last state is of ${find("#verdict time").textContent}. Trying again. ${reason}`;
  if (find("#lost").hidden) find("#lost nav").replaceChildren(...find("#others").cloneNode(true).childNodes);
  find("#lost").hidden = false;
  fitWindow();
}

async function refresh() {
  const request = new AbortController();
  const timer = setTimeout(() => request.abort(), ANSWER_LIMIT_MS);
  try {
    // not location.href: fetch refuses an address that has a password
    const answer = await fetch(location.origin + location.pathname, { signal: request.signal });
    const page = new DOMParser().parseFromString(await answer.text(), "text/html");
    if (answer.status === 429) showLost(page.body.textContent);
    else if (!answer.ok || !find("#page", page)) showLost(`The server answers with the status ${answer.status}.`);
    else if (hasState(page) || !hasState(document)) show(page);
    else showLost(find("#verdict p", page).textContent);
  } catch {
    // A script cannot tell a refused connection from a certificate that the browser has stopped accepting.
    const isRefused = location.protocol === "https:" && !request.signal.aborted;
    showLost(isRefused ? "The browser may have forgotten its exception for the certificate: reload to see." : "");
  } finally {
    clearTimeout(timer);
    setTimeout(refresh, REFRESH_MS);
  }
}

document.addEventListener("input", filterServices);
find("#page").addEventListener("focusin", (event) => (focusPlaceId = event.target.closest("details, section")?.id));
find("#order").addEventListener("close", keepFocus);
window.addEventListener("resize", fitWindow);
linkNodes();
fitWindow();
setTimeout(refresh, REFRESH_MS);

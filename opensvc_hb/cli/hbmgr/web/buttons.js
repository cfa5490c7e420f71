// The buttons of `hbmgr web --buttons`: show what will happen, ask once, and then follow the order.
"use strict";

const PROGRESS_MS = 1000;
const POST_LIMIT_MS = 14000;
const dialog = find("#order");
const unseenFailures = []; // orders that have failed while the dialog was closed, or about another order
let shownOrder = null;

class Refusal extends Error {}

async function post(path, fields) {
  const answer = await fetch(new URL(path, location.origin + location.pathname), {
    method: "POST",
    headers: { "Content-Type": "application/json" },
    body: JSON.stringify(fields),
    referrerPolicy: "same-origin", // with the page's own policy, some browsers hide the origin
    signal: AbortSignal.timeout(POST_LIMIT_MS),
  });
  // A proxy's error does not tell whether the server has got the request.
  if (!answer.ok) throw new (answer.status < 500 ? Refusal : Error)((await answer.text()).trim());
  return answer.json();
}

function paragraph(text, className = "") {
  return Object.assign(document.createElement("p"), { textContent: text, className });
}

// An order is its button's fields, and all that the dialog shows of it. Without a label, nothing is left to agree to.
function change(order, view) {
  Object.assign(order, view);
  if (order !== shownOrder) return;
  find("#order-title").textContent = order.title;
  find("#order-lines").replaceChildren(...order.lines);
  Object.assign(find("#order-state"), { textContent: order.text, className: order.level });
  Object.assign(find("#order-confirm"), { textContent: order.label, hidden: !order.label });
  find("#order-close").textContent = order.label ? "Cancel" : "Close";
}

function showOrder(order) {
  change((shownOrder = order), {});
  dialog.showModal();
}

function showUnseenFailure() {
  if (!dialog.open && unseenFailures.length) showOrder(unseenFailures.shift());
}

function fail(order, text) {
  change(order, { text, level: "bad" });
  if (order !== shownOrder || !dialog.open) unseenFailures.push(order);
  showUnseenFailure();
}

async function ask(button) {
  const order = { fields: { ...button.dataset }, title: button.textContent, lines: [], label: "" };
  change(order, { text: "Asking the cluster…", level: "" });
  showOrder(order);
  try {
    const preview = await post("preview", order.fields);
    const effects = preview.effects.map((text) => paragraph(text));
    const warnings = preview.warnings.map((text) => paragraph(`Warning: ${text}`, "warn"));
    change(order, { title: preview.question, lines: [...effects, ...warnings], text: "", label: preview.label });
  } catch (error) {
    const reason = error instanceof Refusal ? error.message : "No answer.";
    change(order, { text: `Nothing was ordered. ${reason}`, level: "bad" });
  }
}

async function give(order) {
  change(order, { title: order.title.replace(/\?$/, ""), lines: [], text: "Sending the order…", label: "" });
  find("#order-close").focus();
  try {
    follow(order, await post("order", order.fields));
  } catch (error) {
    const unknown = "No answer. The order may have arrived: see the state on the page.";
    fail(order, error instanceof Refusal ? `Nothing was ordered. ${error.message}` : unknown);
  }
}

// An order goes on if its dialog is closed, so each one is followed to its end.
async function follow(order, ticket) {
  try {
    const progress = await post("progress", ticket);
    if (progress.ok) return change(order, { text: progress.text, level: "good" });
    if (progress.has_ended) return fail(order, progress.text);
    change(order, { text: `In progress. ${progress.text}`, level: "" });
  } catch {
    change(order, { text: "No answer from the page's node. The order may go on; trying again.", level: "warn" });
  }
  setTimeout(follow, PROGRESS_MS, order, ticket);
}

document.addEventListener("click", (event) => {
  const button = event.target.closest("button[data-button]");
  if (!button) return;
  event.preventDefault(); // the row stays closed
  ask(button);
});
// The second click of a double click meets a button that has just appeared, and must not press it.
find("#order-confirm").addEventListener("click", (event) => event.detail < 2 && give(shownOrder));
find("#order-close").addEventListener("click", (event) => event.detail < 2 && dialog.close());
dialog.addEventListener("close", showUnseenFailure);

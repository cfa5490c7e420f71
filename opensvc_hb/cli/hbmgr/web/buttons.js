// The buttons of `hbmgr web --buttons`: show what will happen, ask once, and then follow the order.
"use strict";

const PROGRESS_MS = 1000;
const POST_LIMIT_MS = 14000;
const dialog = find("#order");
let shownOrder = null; // the order that the dialog is about; answers about another one are dropped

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

function showState(order, text, className = "") {
  if (order === shownOrder) Object.assign(find("#order-state"), { textContent: text, className });
}

// Without a label, nothing is left to agree to.
function offer(label) {
  Object.assign(find("#order-confirm"), { textContent: label, hidden: !label });
  find("#order-close").textContent = label ? "Cancel" : "Close";
}

async function ask(button) {
  const order = (shownOrder = { ...button.dataset });
  find("#order-title").textContent = button.textContent;
  find("#order-lines").replaceChildren();
  showState(order, "Asking the cluster…");
  offer("");
  dialog.showModal();
  try {
    const preview = await post("preview", order);
    if (order !== shownOrder) return;
    find("#order-title").textContent = preview.question;
    const effects = preview.effects.map((text) => paragraph(text));
    const warnings = preview.warnings.map((text) => paragraph(`Warning: ${text}`, "warn"));
    find("#order-lines").replaceChildren(...effects, ...warnings);
    showState(order, "");
    offer(preview.label);
  } catch (error) {
    showState(order, `Nothing was ordered. ${error instanceof Refusal ? error.message : "No answer."}`, "bad");
  }
}

async function give(order) {
  offer("");
  find("#order-title").textContent = find("#order-title").textContent.replace(/\?$/, "");
  find("#order-lines").replaceChildren();
  showState(order, "Sending the order…");
  try {
    follow(order, await post("order", order));
  } catch (error) {
    const unknown = "No answer. The order may have arrived: see the state on the page.";
    showState(order, error instanceof Refusal ? `Nothing was ordered. ${error.message}` : unknown, "bad");
  }
}

// An order goes on if its dialog is closed. A failure opens the dialog again, unless another one has its place.
async function follow(order, ticket) {
  try {
    const progress = await post("progress", ticket);
    if (progress.has_ended) {
      showState(order, progress.text, progress.ok ? "good" : "bad");
      if (!progress.ok && order === shownOrder && !dialog.open) dialog.showModal();
      return;
    }
    showState(order, `In progress. ${progress.text}`);
  } catch {
    showState(order, "No answer from this node. The order may go on; trying again.", "warn");
  }
  if (order === shownOrder) setTimeout(follow, PROGRESS_MS, order, ticket);
}

document.addEventListener("click", (event) => {
  const button = event.target.closest("button[data-button]");
  if (!button) return;
  event.preventDefault(); // the row stays closed
  ask(button);
});
// The second click of a double click on a button must not answer the question.
find("#order-confirm").addEventListener("click", (event) => event.detail < 2 && give(shownOrder));
find("#order-close").addEventListener("click", () => dialog.close());

// Modal dialogs, confirmations and notifications.

import { changeOnce, events } from "../lib/api.js";
import { h } from "../lib/dom.js";
import { failure } from "./content.js";
import { actionForm, button, iconButton, submit } from "./controls.js";
import { icon } from "./icons.js";

const TOAST_MS = 5000;

export const toasts = h("div", { class: "toasts", role: "status" });

/** A notification that stays until it is dismissed, also if the change leads to another page.
 * @param {string} text
 * @param {string} style */
function lastingToast(text, style = "") {
  const dismiss = iconButton("close", "Dismiss", () => toast.remove());
  const toast = h("div", `toast lasting ${style}`, text, dismiss);
  return toast;
}

events.addEventListener("warning", (event) =>
  toasts.replaceChildren(lastingToast(`Warning: ${/** @type {CustomEvent} */ (event).detail}`, "warning")),
);

/** @typedef {string | { lasting: string }} Announcement */

/** Announces a completed change, and refreshes the view.
 * @param {Announcement} text */
export function changed(text) {
  const isBrief = typeof text === "string";
  const toast = isBrief ? h("div", "toast", icon("check"), text) : lastingToast(text.lasting);
  toasts.replaceChildren(...toasts.querySelectorAll(".warning"), toast);
  if (isBrief) setTimeout(() => toast.remove(), TOAST_MS);
  events.dispatchEvent(new Event("changed"));
}

/** @param {string} title
 * @param {Child[]} content */
export function dialog(title, ...content) {
  // A double click asks twice if the dialog waits for a request.
  for (const open of document.querySelectorAll("dialog")) if (open.ariaLabel === title) open.close();
  const node = h("dialog", { "aria-label": title });
  node.onclose = () => {
    node.remove();
    // The button that opened it may have gone.
    if (document.activeElement === document.body)
      document.querySelector("main")?.focus({ preventScroll: true });
  };
  node.append(
    h(
      "header",
      "",
      h("h2", "", title),
      iconButton("close", "Close", () => node.close()),
    ),
    h("div", "padded stack", content),
  );
  document.body.append(node);
  node.showModal();
  return node;
}

/** Returns the state that a dialog is to show. If that cannot be read, it shows the error and returns nothing.
 * @template T
 * @param {string} title
 * @param {Promise<T>} request */
export const stateFor = (title, request) => request.catch((error) => void dialog(title, failure(error)));

/** Asks before a change. The dialog stays open if the change fails.
 * @param {{ title: string, body: Child, label: string, style?: string }} question
 * @param {(change: Change) => Promise<Announcement | null>} action Returns null if it has shown why it made no change. */
export function confirm({ title, body, label, style = "destructive" }, action) {
  const change = changeOnce();

  /** weir finishes a change that has been sent, so the dialog must not appear to cancel it.
   * @param {boolean} isLocked */
  function lock(isLocked) {
    node.setAttribute("closedby", isLocked ? "none" : "closerequest");
    for (const control of [cancel, node.querySelector("header button")])
      control?.toggleAttribute("disabled", isLocked);
  }

  async function run() {
    // The warning of an earlier change would look like one of this.
    toasts.replaceChildren();
    lock(true);
    let result;
    try {
      result = await action(change);
    } catch (error) {
      // Leaving the view closes the dialog. The sign-in page has no toasts.
      if (!node.open && toasts.isConnected) document.body.appendChild(node).showModal();
      throw error;
    } finally {
      lock(false);
    }
    node.close();
    if (result) changed(result);
  }

  const cancel = button("Cancel", () => node.close());
  const node = dialog(title, actionForm(run, body, cancel, submit(label, style)));
}

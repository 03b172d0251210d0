// Unsaved input that outlasts an expired token, because signing in again replaces the page.

import { events } from "./api.js";
import { parse } from "./json.js";

const DRAFT_KEY = "weir.draft";

/** @param {Page} page */
const ownerOf = ({ session, path, params }) => JSON.stringify([session.role, path, params]);

/** Stores the input of an edited form when weir refuses the token.
 * @param {Page} page
 * @param {HTMLElement} form
 * @param {() => unknown} read
 * @param {boolean} isEdited Whether the form starts with a draft. */
export function keepDraft(page, form, read, isEdited) {
  form.addEventListener("input", () => (isEdited = true));
  const store = () => {
    try {
      if (isEdited)
        sessionStorage.setItem(DRAFT_KEY, JSON.stringify({ owner: ownerOf(page), value: read() }));
    } catch {
      // Invalid input has no value from which the form could be built again.
    }
  };
  events.addEventListener("expiring", store, { signal: page.signal });
}

/** Removes the draft, and returns it if the same role left it in this view.
 * @param {Page} page */
export function takeDraft(page) {
  const draft = parse(sessionStorage.getItem(DRAFT_KEY) ?? "null");
  dropDraft();
  return draft?.owner === ownerOf(page) ? draft.value : undefined;
}

export const dropDraft = () => sessionStorage.removeItem(DRAFT_KEY);

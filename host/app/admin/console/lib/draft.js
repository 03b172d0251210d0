// Unsaved input. It outlasts a change of tab, and an expired token, although signing in again replaces the page.

import { events } from "./api.js";
import { fullTopic } from "./format.js";
import { parse } from "./json.js";
import { currentRoute, targetOf } from "./links.js";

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

/** @typedef {Pick<Page, "path" | "params">} Route */

/** Identifies the binding or the class that some tabs are about.
 * @param {Route} route */
const subjectOf = ({ path, params }) =>
  JSON.stringify([
    path.split("/")[0],
    params.class,
    params.scope,
    params.required ?? targetOf({ ...params, topic: params.topic && fullTopic(params.topic) }),
  ]);

/** @param {Route} route */
const tabOf = ({ path, params }) => `${path} ${params.tab}`;

/** The form of one tab, for as long as the user stays with its subject.
 * @type {{ page: Page, form: HTMLElement, isEdited: boolean, isAway: boolean, visit: AbortController } | undefined} */
let kept;

/** Drops the kept form, unless the user has edited it and only changes tabs. Call it before a view is shown. */
export function navigateDraft() {
  if (!kept) return;
  const route = currentRoute();
  const isOwnTab = tabOf(route) === tabOf(kept.page);
  if (kept.isEdited && subjectOf(route) === subjectOf(kept.page) && (kept.isAway || !isOwnTab)) {
    kept.isAway = !isOwnTab;
  } else {
    forgetForm();
  }
}

export function forgetForm() {
  kept?.visit.abort();
  kept = undefined;
}

/** Returns the form that the user has left in this tab, or else builds one. Its page lasts as long as it is kept.
 * @param {Page} page
 * @param {(page: Page) => HTMLElement} build */
export function keptForm(page, build) {
  if (page.signal.aborted) return null;
  if (kept) return kept.form;
  const visit = new AbortController();
  const own = { page, form: build({ ...page, signal: visit.signal }), isEdited: false, isAway: false, visit };
  own.form.addEventListener("input", () => (own.isEdited = true));
  kept = own;
  return own.form;
}

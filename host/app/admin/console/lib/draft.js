// Unsaved input. It outlasts a change of tab, a link and Back, and an expired token, although signing in again replaces the page.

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
      // Of several edited forms, the one on the screen takes precedence.
      if (isEdited && (form.isConnected || !sessionStorage.getItem(DRAFT_KEY)))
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

/** @param {Route} route */
const placeOf = (route) => `${subjectOf(route)} ${tabOf(route)}`;

/** @typedef {object} Kept
 * @property {Page} page
 * @property {HTMLElement} form
 * @property {AbortController} visit
 * @property {number} mark The state of the history entries at which it was shown.
 * @property {boolean} isEdited
 * @property {"own tab" | "other tab" | "elsewhere"} distance How far the user has gone since it was shown. */

/** The forms that are shown or have unsaved input, by place.
 * @type {Map<string, Kept>} */
const kept = new Map();

/** @param {string} place */
function forget(place) {
  kept.get(place)?.visit.abort();
  kept.delete(place);
}

/** Drops each form that is unedited, or that the user opens anew: by a link from elsewhere, or by loading its view
 * again. Call it before a view is shown. */
export function navigateDraft() {
  const route = currentRoute();
  for (const [place, it] of kept) {
    const isResumed =
      it.distance === "other tab" || (it.distance === "elsewhere" && history.state === it.mark);
    if (!it.isEdited || (place === placeOf(route) && !isResumed)) forget(place);
    else if (subjectOf(route) !== subjectOf(it.page)) it.distance = "elsewhere";
    else if (it.distance === "own tab") it.distance = "other tab";
  }
}

/** Drops the form of a view, whose input is saved or obsolete.
 * @param {Page} page */
export const forgetForm = (page) => forget(placeOf(page));

export const forgetForms = () => [...kept.keys()].forEach(forget);

/** Returns the form that the user has left in this tab, or else builds one. Its page lasts as long as it is kept.
 * @param {Page} page
 * @param {(page: Page) => HTMLElement} build */
export function keptForm(page, build) {
  if (page.signal.aborted) return null;
  const own = kept.get(placeOf(page)) ?? newForm(page, build);
  own.distance = "own tab";
  kept.set(placeOf(page), own);
  history.replaceState(own.mark, "");
  return own.form;
}

/** @param {Page} page
 * @param {(page: Page) => HTMLElement} build */
function newForm(page, build) {
  const visit = new AbortController();
  const form = build({ ...page, signal: visit.signal });
  /** @type {Kept} */
  const own = { page, form, visit, mark: Math.random(), isEdited: false, distance: "own tab" };
  form.addEventListener("input", () => (own.isEdited = true));
  return own;
}

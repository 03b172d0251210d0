// Maps addresses to views, and moves the focus when the view changes.

import { isUnreachable } from "./lib/api.js";
import { fill } from "./lib/dom.js";
import { forgetForms, navigateDraft } from "./lib/draft.js";
import { currentRoute, href } from "./lib/links.js";
import { empty, failure, heading, link } from "./ui/content.js";
import { REFRESH_MS, loading } from "./ui/live.js";
import { auditView } from "./views/audit.js";
import { bindingView } from "./views/binding.js";
import { bindingsView } from "./views/bindings.js";
import { consumersView } from "./views/consumers.js";
import { extensionView } from "./views/extension.js";
import { extensionsView } from "./views/extensions.js";
import { groupsView } from "./views/groups.js";
import { listingView } from "./views/listing.js";
import { messagesView } from "./views/messages.js";
import { overviewView } from "./views/overview.js";
import { tablesView } from "./views/tables.js";
import { topicView } from "./views/topic.js";
import { topicsView } from "./views/topics.js";

/** @typedef {import("./lib/rates.js").Rates} Rates */

/** @type {Record<string, (page: Page, rates: Rates) => Child | Promise<Child>>} */
const VIEWS = {
  "": overviewView,
  topics: topicsView,
  topic: topicView,
  consumers: consumersView,
  groups: groupsView,
  bindings: bindingsView,
  binding: bindingView,
  extensions: extensionsView,
  extension: extensionView,
  messages: messagesView,
  tables: tablesView,
  listing: listingView,
  audit: auditView,
};

/** @param {Page} page
 * @param {Rates} rates
 * @param {() => unknown} retry */
async function render(page, rates, retry) {
  const [name] = page.path.split("/");
  const home = link("Go to the overview", href(""));
  if (!Object.hasOwn(VIEWS, name)) return empty("search", "There is no such page", home);
  try {
    return await VIEWS[name](page, rates);
  } catch (error) {
    if (isUnreachable(error)) setTimeout(() => page.signal.aborted || retry(), REFRESH_MS);
    return [heading("Cannot show this page", home), failure(error)];
  }
}

/** @param {HTMLElement} main
 * @param {Session} session
 * @param {AbortSignal} lifetime
 * @param {Rates} rates */
export function route(main, session, lifetime, rates) {
  let visit = new AbortController();

  /** @param {Event} [navigation] */
  async function show(navigation) {
    visit.abort();
    visit = new AbortController();
    const { signal } = visit;
    navigateDraft();
    const focused = document.activeElement?.getAttribute("data-focus") ?? "";
    for (const dialog of document.querySelectorAll("dialog")) dialog.close();
    fill(main, loading());
    const content = await render({ ...currentRoute(), session, signal }, rates, show);
    if (signal.aborted) return;
    fill(main, content);
    document.title = `${main.querySelector("h1")?.textContent ?? "Console"} · weir`;
    if (!navigation) return;
    const same = main.querySelector(`[data-focus="${CSS.escape(focused)}"]`);
    (same instanceof HTMLElement ? same : main).focus({ preventScroll: true });
    scrollTo(0, 0);
  }

  lifetime.addEventListener("abort", () => visit.abort());
  lifetime.addEventListener("abort", forgetForms);
  addEventListener("hashchange", show, { signal: lifetime });
  void show();
}

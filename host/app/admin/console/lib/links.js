// Addresses of views. All state that is worth sharing is in the fragment: `#/VIEW?NAME=VALUE`.

/** Leaves out parameters that are empty, zero or false.
 * @param {Query} query */
export function queryString(query) {
  const pairs = Object.entries(query).flatMap(([name, value]) => (value ? [[name, String(value)]] : []));
  return pairs.length ? `?${new URLSearchParams(pairs)}` : "";
}

/** @param {string} path
 * @param {Query} query */
export const href = (path, query = {}) => `#/${path}${queryString(query)}`;

export function currentRoute() {
  const [path, ...query] = location.hash.slice(2).split("?");
  return { path, params: Object.fromEntries(new URLSearchParams(query.join("?"))) };
}

/** Opens a view, or loads the current one again.
 * @param {string} address */
export function go(address) {
  if (address !== location.hash) history.pushState(null, "", address);
  dispatchEvent(new Event("hashchange"));
}

/** Changes parameters of the current view without loading it again.
 * @param {Page} page
 * @param {Record<string, string>} changes */
export function remember(page, changes) {
  Object.assign(page.params, changes);
  if (!page.signal.aborted) history.replaceState(null, "", href(page.path, page.params));
}

/** @param {Target} binding */
export const targetOf = ({ topic, pattern, group, subscription, required }) => ({
  topic,
  pattern,
  group,
  subscription,
  required,
});

/** A RocketMQ id has no colon.
 * @param {MessageRef} message */
export const whyHref = ({ topic, subscription, id }) =>
  href("messages/why", { topic, subscription, message: id, rocketmq: !id.includes(":") });

// Client of the admin API.

import { parse } from "./json.js";
import { queryString } from "./links.js";

const TOKEN_KEY = "weir.token";
const RENEWABLE_KEY = "weir.renewable";

/** Emits `changed` after the user changed something, `warning` if that may not be in effect on all instances,
 * `unauthorized` when weir refuses the credentials, and `expiring` just before that closes the view. */
export const events = new EventTarget();

export class ApiError extends Error {
  /** @param {number} status
   * @param {string} reason
   * @param {string} [code] The kind of the error, unless a proxy has answered. */
  constructor(status, reason, code) {
    super(reason);
    this.status = status;
    this.code = code;
  }
}

class ConnectionError extends Error {}

/** Returns whether weir is down or starting, so that repeating a request can help.
 * @param {unknown} error */
export const isUnreachable = (error) =>
  error instanceof ConnectionError || (error instanceof ApiError && [502, 503].includes(error.status));

export const token = {
  get: () => sessionStorage.getItem(TOKEN_KEY),
  /** @param {string} value
   * @param {{ isRenewable?: boolean }} options The issuer can replace a token that came from it. */
  set(value, { isRenewable } = {}) {
    token.clear();
    sessionStorage.setItem(TOKEN_KEY, value);
    if (isRenewable) sessionStorage.setItem(RENEWABLE_KEY, "true");
  },
  isRenewable: () => sessionStorage.getItem(RENEWABLE_KEY) !== null,
  clear: () => [TOKEN_KEY, RENEWABLE_KEY].forEach((key) => sessionStorage.removeItem(key)),
};

/** Returns the reason of an error without the names of a manifest's items, or the command line's options.
 * @param {{ reason?: string, cause?: string, problems?: { reason: string }[] } | null} refusal */
const causeOf = (refusal) =>
  refusal?.cause ?? refusal?.problems?.map(({ reason }) => reason).join("; ") ?? refusal?.reason;

/** Returns whether weir has refused a request for its content, so that repeating it cannot help.
 * @param {unknown} error */
export const isInvalid = (error) => error instanceof ApiError && [400, 403, 422].includes(error.status);

/** Returns whether weir has refused a change because of `expect`.
 * @param {unknown} error */
export const isStale = (error) =>
  error instanceof ApiError && error.status === 412 && error.code !== "needs-force";

/** @param {string} path
 * @param {Query} query
 * @param {RequestInit} options */
async function request(path, query, options) {
  const headers = new Headers(options.headers);
  if (token.get()) headers.set("Authorization", `Bearer ${token.get()}`);
  const response = await fetch(`weir/v1/${path}${queryString(query)}`, {
    ...options,
    headers,
    cache: "no-store",
  }).catch((cause) => {
    throw new ConnectionError("Cannot reach weir. Check that it is running.", { cause });
  });
  const warning = response.headers.get("Weir-Warning");
  if (warning) events.dispatchEvent(new CustomEvent("warning", { detail: warning }));
  if (response.ok) return response;
  if (response.status === 401) events.dispatchEvent(new Event("unauthorized"));
  // A proxy's error page is not JSON.
  const body = await response.json().catch(() => null);
  const reason = causeOf(body) ?? `The request failed with status ${response.status}.`;
  throw new ApiError(response.status, reason, body?.code);
}

/** @param {string} method
 * @param {string} path
 * @param {Query} query
 * @param {RequestInit} options */
export async function call(method, path, query = {}, options = {}) {
  const response = await request(path, query, { ...options, method });
  return parse((await response.text()) || "null");
}

/** @template {keyof Responses} P
 * @param {P} path
 * @param {Query} [query]
 * @param {AbortSignal} [signal]
 * @returns {Promise<Responses[P]>} */
export const get = (path, query, signal) => call("GET", path, query, { signal });

/** @param {string} method
 * @param {string} path
 * @param {unknown} value
 * @param {Query} [query] */
export const sendJson = (method, path, value, query) =>
  call(method, path, query, { body: JSON.stringify(value), headers: { "Content-Type": "application/json" } });

/** Yields the JSON lines of a response, in the groups in which they arrive. A keep-alive yields an empty group.
 * @param {string} path
 * @param {Query} query
 * @param {AbortSignal} signal */
export async function* lines(path, query, signal) {
  const reader = (await request(path, query, { signal })).body
    ?.pipeThrough(new TextDecoderStream())
    .getReader();
  let rest = "";
  try {
    while (reader) {
      const { done, value } = await reader.read();
      if (done) return;
      const complete = (rest + value).split("\n");
      rest = complete.pop() ?? "";
      yield complete.filter((line) => line.trim()).map((line) => parse(line));
    }
  } finally {
    await reader?.cancel();
  }
}

/** @param {string} name
 * @returns {`extensions/${string}`} */
export const classPath = (name) => `extensions/${encodeURIComponent(name)}`;

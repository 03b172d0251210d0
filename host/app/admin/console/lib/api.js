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
   * @param {Api.Refusal | null} refusal Null if a proxy has answered. */
  constructor(status, refusal) {
    // The cause and the problems have neither the names of a manifest's items, nor the command line's options.
    const problems = refusal?.problems?.map(({ reason }) => reason).join("; ");
    super(refusal?.cause ?? problems ?? refusal?.reason ?? `The request failed with status ${status}.`);
    this.status = status;
    this.code = refusal?.code;
    this.revision = refusal?.revision;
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

/** Returns whether weir has refused a request for its content, so that repeating it cannot help.
 * @param {unknown} error */
export const isInvalid = (error) => error instanceof ApiError && [400, 403, 422].includes(error.status);

/** Returns whether weir has refused a change because of `expect`.
 * @param {unknown} error
 * @returns {error is ApiError & { revision: string }} */
export const isStale = (error) => error instanceof ApiError && Boolean(error.revision);

/** Returns the value of `expect` that makes weir refuse a change unless its subject is still like this, or still absent.
 * @param {{ revision?: string | null } | undefined} subject */
export const revisionOf = (subject) => subject?.revision ?? "none";

/** @param {string} route
 * @param {Query} params Those that the route's path does not name become the query.
 * @param {RequestInit} options */
async function request(route, { ...params }, options) {
  const [method, template] = route.split(" ");
  const path = template.replace(/\{(\w+)\}/g, (_, name) => {
    const value = String(params[name]);
    delete params[name];
    return encodeURIComponent(value);
  });
  const headers = new Headers(options.headers);
  if (token.get()) headers.set("Authorization", `Bearer ${token.get()}`);
  const response = await fetch(`weir/v1/${path}${queryString(params)}`, {
    ...options,
    method,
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
  throw new ApiError(response.status, await response.json().catch(() => null));
}

/** @param {string} route
 * @param {Query} params
 * @param {unknown} body JSON, or a `Blob` with its headers among `options`.
 * @param {RequestInit & { headers?: Record<string, string> }} options */
async function call(route, params, body, options = {}) {
  const isJson = body !== undefined && !(body instanceof Blob);
  const response = await request(route, params, {
    ...options,
    headers: { ...options.headers, ...(isJson && { "Content-Type": "application/json" }) },
    body: isJson ? JSON.stringify(body) : body,
  });
  return parse((await response.text()) || "null");
}

/** @type {<P extends Path<"GET">>(path: P, params?: Params<`GET ${P}`>, signal?: AbortSignal) => Answer<`GET ${P}`>} */
export const get = (path, params, signal) => call(`GET ${path}`, params ?? {}, undefined, { signal });

/** Sends a request that changes nothing, such as a preview.
 * @type {<P extends Path<"POST">>(path: P, params: Params<`POST ${P}`>, body?: unknown) => Answer<`POST ${P}`>} */
export const post = (path, params, body) => call(`POST ${path}`, params, body);

/** Returns the function that sends the change of one dialog. weir carries it out once, however often it is repeated.
 * @returns {Change} */
export function changeOnce() {
  const key = crypto.getRandomValues(new Uint32Array(4)).join("-");
  return (route, params, body, headers) =>
    call(route, params, body, { headers: { ...headers, "Idempotency-Key": key } });
}

/** Yields the JSON lines of a response, in the groups in which they arrive. A keep-alive yields an empty group.
 * @template {Path<"GET">} P
 * @param {P} path
 * @param {Params<`GET ${P}`>} params
 * @param {AbortSignal} signal
 * @returns {AsyncGenerator<Awaited<Answer<`GET ${P}`>>[]>} */
export async function* lines(path, params, signal) {
  const reader = (await request(`GET ${path}`, params, { signal })).body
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

/** @param {string} name */
export const schemaOf = (name) =>
  /** @type {Promise<Schema>} */ (get("extensions/{class}/schema", { class: name }));

// The weir under test, as `it/admin/console.rs` describes it, and the stock clients that give it traffic.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { target } from "./tools.js";

export const setup = JSON.parse(process.argv[2]);

export const guestPath = (name) => join(target, "guests", `${name}.wasm`);

/** Calls the admin API as a superuser, and returns the response's text. */
export const rest = (...request) => call(setup.admin, ...request);

/** The same on the other gateway. */
export const colleague = (...request) => call(setup.otherAdmin, ...request);

async function call(admin, method, path, body, headers) {
  const response = await fetch(admin + path, {
    method,
    headers: {
      "Content-Type": "application/json",
      ...headers,
      ...(setup.token && { Authorization: `Bearer ${setup.token}` }),
    },
    body: body instanceof Uint8Array ? body : JSON.stringify(body),
  });
  const text = await response.text();
  assert.ok(response.ok, `${method} ${path}: ${text}`);
  return text;
}

export const register = (name) => rest("POST", "/weir/v1/extensions", readFileSync(guestPath(name)));
export const bindings = async () => JSON.parse(await rest("GET", "/weir/v1/bindings"));

export const bindCel = (selector, expression) =>
  rest("PUT", "/weir/v1/bindings", { ...selector, filters: [{ class: "weir.Cel", config: { expression } }] });

/** Returns the expression of a binding that `bindCel` could have made, if there is one. */
export async function expressionOf({ topic, subscription }) {
  const binding = (await bindings()).find((it) => it.topic === topic && it.subscription === subscription);
  return binding?.filters[0].config.expression;
}

const children = [];
process.on("exit", () => children.forEach((child) => child.kill("SIGKILL")));

function start(program, args) {
  const env = { ...process.env, LOGIN_TOKEN_FILE: setup.clientTokenFile };
  const child = spawn(program, args, { env, stdio: ["pipe", "pipe", "inherit"] });
  children.push(child);
  const lines = createInterface(child.stdout)[Symbol.asyncIterator]();
  return {
    input: child.stdin,
    line: async () => (await lines.next()).value ?? assert.fail(`${args.join(" ")} ended early`),
  };
}

const python = (script, ...args) => start(setup.python, ["-B", `tests/python/drivers/${script}.py`, ...args]);

/** Starts `tests/java/Client.java` with the last RocketMQ client that sends its class filter. */
export function rocketmq(command, ...args) {
  const home = join(target, "java/5.1.0");
  const options = ["-XX:TieredStopAtLevel=1", "-Xlog:disable", `-Duser.home=${home}`];
  options.push("-cp", `${home}/classes:${home}/*`);
  return start("java", [...options, "Client", command, setup.rocketmq, ...args]);
}

export async function publish(topic, messages) {
  const producer = python("produce", setup.pulsar, topic, "--batch", "1");
  producer.input.end(messages.map((message) => JSON.stringify(message)).join("\n"));
  for (const index of messages.keys()) assert.equal(JSON.parse(await producer.line()).acknowledged, index);
}

/** Subscribes, and returns a function that checks which messages arrive next. */
export async function subscribe(topic, subscription, ...options) {
  const consumer = python("consume", setup.pulsar, topic, subscription, ...options);
  await consumer.line();
  return async (messages) => {
    for (const { payload } of messages) assert.equal(JSON.parse(await consumer.line()).payload, payload);
  };
}

export const MARKUP = `<img id=injected src=x onerror="throw 1">`;

/** Messages for `demo.Swap`, which reads the property `n`. */
export const numbered = (...numbers) =>
  numbers.map((n) => ({ payload: `${MARKUP} #${n};`, key: "<b>key</b>", properties: { n: String(n) } }));

// Uploading a component, by drag and drop or from a file dialog.

import { call, classPath, get } from "../../lib/api.js";
import { h } from "../../lib/dom.js";
import { bytes } from "../../lib/format.js";
import { go, href } from "../../lib/links.js";
import { code, facts } from "../../ui/content.js";
import { button, field, input, override, select } from "../../ui/controls.js";
import { confirm, dialog } from "../../ui/dialogs.js";
import { icon } from "../../ui/icons.js";
import { suggesting } from "../../ui/pickers.js";
import { jsonEditor } from "../../ui/schema-form.js";

/** @typedef {{ name?: string, shadow?: boolean, isLister?: boolean }} Destination Without a name, the component names its class. */

const MODES = [
  ["active", "Activate it now, replacing any active version"],
  ["shadow", "Run it in shadow mode, as a candidate"],
];

/** @param {File} file
 * @param {unknown} config
 * @param {File | undefined} signature
 * @returns {RequestInit} */
function uploadBody(file, config, signature) {
  const json = new Blob([JSON.stringify(config) ?? ""]);
  const headers = new Headers();
  if (json.size) headers.set("X-Weir-Config-Bytes", String(json.size));
  if (signature) headers.set("X-Weir-Signature-Bytes", String(signature.size));
  return { headers, body: new Blob([json, signature ?? "", file]) };
}

/** @param {Registered} result */
function announce({ class: name, candidate, unchanged, reconfigured }) {
  if (candidate) return `${name} ${unchanged ? "already has this candidate" : "has a new candidate"}`;
  if (!unchanged) return `${name} uploaded${reconfigured ? ", with a new configuration" : ""}`;
  return `${name} already has this version${reconfigured ? ", but its configuration has changed" : ""}`;
}

/** @param {Session} session
 * @param {Destination} destination
 * @param {File} file */
async function upload({ superuser }, { name, shadow, isLister }, file) {
  // Without the list, a tenant can still be typed.
  const tenants = async () => (await get("tenants").catch(() => [])).map((it) => it.name);
  const tenant = input(
    superuser
      ? { placeholder: "None: every tenant can use it" }
      : { required: true, value: (await tenants())[0] },
  );
  const mode = select(MODES, { value: shadow ? "shadow" : "active" });
  const config = jsonEditor({ name: "Configuration", schema: {}, required: false });
  const signature = input({ type: "file" });
  const anyway = override();
  const body = [
    facts({ File: `${file.name} (${bytes(file.size)})`, Class: name }),
    !isLister && field("Mode", mode),
    !name && suggesting("Tenant", tenant, tenants),
    h(
      "details",
      "",
      h("summary", "", "More options"),
      h("div", "stack", config.node, field("Signature", signature)),
    ),
    anyway.node,
  ];
  confirm({ title: "Upload an extension", body, label: "Upload", style: "primary" }, async () => {
    const query = { shadow: mode.value === "shadow", tenant: !name && tenant.value.trim() };
    const options = uploadBody(file, config.read(), signature.files?.[0]);
    /** @type {Registered} */
    const result = await anyway.send((isForced) =>
      call(
        name ? "PUT" : "POST",
        name ? classPath(name) : "extensions",
        { ...query, force: isForced && !query.shadow },
        options,
      ),
    );
    go(href("extension", { class: result.class, tab: result.candidate && "candidate" }));
    return announce(result);
  });
}

/** Shows where to drop a file, and accepts one anywhere on the page.
 * @param {Page} page
 * @param {Destination} destination */
export function dropZone({ session, signal }, destination = {}) {
  if (session["read-only"]) return null;
  const picker = input({ type: "file", accept: ".wasm", hidden: true });
  const subject = destination.shadow ? "a candidate" : destination.name ? "a new version" : "an extension";
  const zone = h(
    "div",
    "drop-zone",
    icon("upload"),
    h(
      "div",
      "",
      h("b", "", `Drop ${subject} here`),
      h("small", "", "A .wasm component, as made by ", code("weir build")),
    ),
    button("Choose a file", () => picker.click()),
    picker,
  );

  /** @param {DragEvent} event */
  function onDrag(event) {
    if (!event.dataTransfer?.types.includes("Files") || document.querySelector("dialog")) return;
    event.preventDefault();
    zone.classList.toggle("over", event.type === "dragover");
    const [file, ...more] = event.dataTransfer.files;
    if (event.type !== "drop" || !file) return;
    if (more.length) dialog("Nothing was uploaded", h("p", "", "Drop one file at a time."));
    else void upload(session, destination, file);
  }

  for (const type of /** @type {const} */ (["dragover", "dragleave", "drop"]))
    addEventListener(type, onDrag, { signal });
  picker.onchange = () => {
    if (picker.files?.length) void upload(session, destination, picker.files[0]);
    picker.value = "";
  };
  return zone;
}

// Uploading a component, by drag and drop or from a file dialog.

import { get, isStale, revisionOf } from "../../lib/api.js";
import { fill, h } from "../../lib/dom.js";
import { buildLabel, bytes } from "../../lib/format.js";
import { go, href } from "../../lib/links.js";
import { code, facts } from "../../ui/content.js";
import { button, checkbox, field, input, override, select } from "../../ui/controls.js";
import { confirm, dialog, stateFor } from "../../ui/dialogs.js";
import { icon } from "../../ui/icons.js";
import { suggesting } from "../../ui/pickers.js";
import { jsonEditor } from "../../ui/schema-form.js";

/** @typedef {{ name?: string, shadow?: boolean, isLister?: boolean }} Destination Without a name, the component names its class. */

const MODES = [
  ["active", "Activate it now"],
  ["shadow", "Run it in shadow mode, as a candidate"],
];

/** @param {File} file
 * @param {unknown} config
 * @param {File | undefined} signature */
function uploadBody(file, config, signature) {
  const json = new Blob([JSON.stringify(config) ?? ""]);
  const headers = {
    ...(json.size && { "X-Weir-Config-Bytes": String(json.size) }),
    ...(signature && { "X-Weir-Signature-Bytes": String(signature.size) }),
  };
  return { headers, content: new Blob([json, signature ?? "", file]) };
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
  const title = "Upload an extension";
  const active = name ? await stateFor(title, get("extensions/{class}", { class: name })) : undefined;
  if (name && !active) return;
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
  const [anyway, replace, question] = [override(), checkbox("Upload it to that class anyway"), h("div")];
  // Only weir can tell which class a file declares, so it is taken for a new one until weir has named it.
  let reported = "none";
  const body = [
    facts({
      File: `${file.name} (${bytes(file.size)})`,
      Class: name,
      "Active version": active && buildLabel(active),
      Candidate: active?.candidate && buildLabel(active.candidate),
    }),
    !isLister && field("Mode", mode),
    !name && suggesting("Tenant", tenant, tenants),
    h(
      "details",
      "",
      h("summary", "", "More options"),
      h("div", "stack", config.node, field("Signature", signature)),
    ),
    question,
    anyway.node,
  ];
  confirm({ title, body, label: "Upload", style: "primary" }, async (change) => {
    const { headers, content } = uploadBody(file, config.read(), signature.files?.[0]);
    const isCandidate = mode.value === "shadow";
    const result = await anyway.send(async (isForced) => {
      const params = { shadow: isCandidate, force: isForced && !isCandidate };
      if (name)
        return change(
          "PUT extensions/{class}",
          { ...params, class: name, expect: revisionOf(active) },
          content,
          headers,
        );
      const expect = replace.read() ? reported : "none";
      return change(
        "POST extensions",
        { ...params, tenant: tenant.value.trim(), expect },
        content,
        headers,
      ).catch((error) => {
        if (isStale(error)) {
          reported = error.revision;
          fill(question, replace.node);
        }
        throw error;
      });
    });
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

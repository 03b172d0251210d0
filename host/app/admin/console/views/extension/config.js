// The configuration of a class.

import { call, classPath, get, sendJson } from "../../lib/api.js";
import { h } from "../../lib/dom.js";
import { pretty } from "../../lib/json.js";
import { go } from "../../lib/links.js";
import { card, needsToken, padded } from "../../ui/content.js";
import { actionForm, button, submit } from "../../ui/controls.js";
import { confirm } from "../../ui/dialogs.js";
import { configEditor } from "../../ui/schema-form.js";

/** @param {Page} page
 * @param {Extension} extension */
export async function configTab(page, { class: name, kinds, config, "config-set-by": origin }) {
  if (page.session["read-only"]) return needsToken("see and edit the configuration");
  const path = classPath(name);
  const schema = await get(`${path}/schema`);
  const editor = configEditor(schema, config);

  function save() {
    const value = editor.read();
    const body = [h("p", "", "This configuration applies at once:"), h("pre", "", pretty(value))];
    confirm({ title: `Configure ${name}?`, body, label: "Save", style: "primary" }, async () => {
      await sendJson("PUT", `${path}/config`, value);
      go(location.hash);
      return "Configuration saved";
    });
  }

  function reset() {
    confirm(
      {
        title: `Reset the configuration of ${name}?`,
        body: "The saved configuration is deleted at once.",
        label: "Reset",
      },
      async () => {
        await call("DELETE", `${path}/config`);
        go(location.hash);
        return "Configuration reset";
      },
    );
  }

  return h(
    "div",
    "columns settings",
    card(
      "Settings",
      origin === "file"
        ? "From the configuration file"
        : kinds.includes("filter") && "Used unless a binding has its own",
      padded(
        actionForm(
          save,
          editor.node,
          origin === "rest" && button("Reset", reset, { style: "danger" }),
          submit("Save configuration"),
        ),
      ),
    ),
    card("Schema", null, padded(h("pre", "", pretty(schema)))),
  );
}

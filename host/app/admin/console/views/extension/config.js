// The configuration of a class.

import { call, classPath, get, sendJson } from "../../lib/api.js";
import { h } from "../../lib/dom.js";
import { keepDraft, takeDraft } from "../../lib/draft.js";
import { pretty } from "../../lib/json.js";
import { go } from "../../lib/links.js";
import { isViewer, lacksToken } from "../../lib/session.js";
import { card, draftNotice, needsToken, padded } from "../../ui/content.js";
import { actionForm, button, submit } from "../../ui/controls.js";
import { confirm } from "../../ui/dialogs.js";
import { configEditor } from "../../ui/schema-form.js";

/** @param {Page} page
 * @param {Extension} extension */
export async function configTab(page, { class: name, kinds, config, "config-set-by": origin }) {
  if (lacksToken(page.session)) return needsToken("see and edit the configuration");
  const path = classPath(name);
  const schema = await get(`${path}/schema`);
  const draft = takeDraft(page);
  const editor = configEditor(schema, draft ?? config);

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

  const form = actionForm(
    save,
    [draft !== undefined && draftNotice(), editor.node],
    origin === "rest" && button("Reset", reset, { style: "danger" }),
    submit("Save configuration"),
  );
  keepDraft(page, form, editor.read, draft !== undefined);
  return h(
    "div",
    "columns settings",
    card(
      "Settings",
      origin === "file"
        ? "From the configuration file"
        : kinds.some((kind) => kind !== "lister") && "Used unless a binding has its own",
      padded(isViewer(page.session) ? h("pre", "", pretty(config ?? {})) : form),
    ),
    card("Schema", null, padded(h("pre", "", pretty(schema)))),
  );
}

// The dialog that restores the previous version of a lookup table.

import { h } from "../../lib/dom.js";
import { plural } from "../../lib/format.js";
import { code, facts } from "../../ui/content.js";
import { confirm } from "../../ui/dialogs.js";
import { recoveryChoice } from "../../ui/recovery.js";

/** @param {LookupTable["previous"][0]} version */
const describe = ({ sha256, rows }) => [code(sha256.slice(0, 8)), ` with ${plural(rows, "row")}`];

/** @param {LookupTable} table
 * @param {import("../../ui/recovery.js").RecoveryPanel} panel */
export function rollBack({ name, revision, active, previous: [before] }, panel) {
  const recover = recoveryChoice();
  const body = [
    h("p", "", "It applies at once, and discards every newer version."),
    facts({ Active: describe(active), Afterwards: describe(before) }),
    recover.node,
  ];
  confirm({ title: `Roll back the table ${name}?`, body, label: "Roll back" }, async (change) => {
    const params = {
      table: name,
      expect: revision,
      to: before.sha256,
      recover: recover.read(),
      "allow-unconfirmed": true,
    };
    panel.show(await change("POST tables/{table}/rollback", params));
    return "Table rolled back";
  });
}

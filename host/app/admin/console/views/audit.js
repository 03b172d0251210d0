// The audit log, newest record first.

import { get } from "../lib/api.js";
import { fill, h } from "../lib/dom.js";
import { count, shortTopic, time } from "../lib/format.js";
import { lacksToken } from "../lib/session.js";
import { author, code, empty, failure, heading, needsToken, notice } from "../ui/content.js";
import { field, param, queryForm, select } from "../ui/controls.js";
import { pagedList, sliceOf, table } from "../ui/lists.js";
import { loading } from "../ui/live.js";

const MAX_RECORDS = 1000;
const DAY_MS = 86_400_000;
const DEFAULT_DAYS = "30";
const PERIODS = [
  ["1", "Last 24 hours"],
  ["7", "Last 7 days"],
  ["30", "Last 30 days"],
  ["365", "Last 365 days"],
];

/** @param {AuditRecord} record */
const searchText = ({ action, target, detail, role, source, sha256 }) =>
  [action, target, detail, role, source, sha256].join(" ");

/** Reads the records once, because weir reads each from its store.
 * @param {Page} page
 * @param {number} days */
async function records(page, days) {
  const { target, role } = page.params;
  const since = Date.now() - days * DAY_MS;
  const all = (await get("audit", { since, target, role, limit: MAX_RECORDS }, page.signal)).reverse();
  return [
    all.length === MAX_RECORDS &&
      notice(
        "plain",
        `Only the newest ${count(MAX_RECORDS)} are shown and searched. Enter a target or a role to find others.`,
      ),
    pagedList(page, {
      noun: "records",
      interval: 0,
      load: async (slice) => sliceOf(all, slice, searchText),
      none: () => empty("history", "No records", "Choose a longer period, or clear the target and the role."),
      render: (rows) =>
        table(rows, (row) => row.time + searchText(row), [
          ["Time", (row) => time(row.time), "fit"],
          ["Action", (row) => code(row.action), "fit"],
          ["Target", (row) => [shortTopic(row.target), h("small", "", row.detail)]],
          ["By", author],
          [
            "SHA-256",
            ({ sha256 }) => (sha256 ? h("code", { title: sha256 }, sha256.slice(0, 8)) : "–"),
            "fit",
          ],
        ]),
    }),
  ];
}

/** @param {Page} page */
export function auditView(page) {
  const { session, params } = page;
  const title = heading(
    "Audit log",
    `Who changed what${session["sees-all"] ? "" : " in your tenants"}, when, and from where.`,
  );
  if (lacksToken(session)) return [title, needsToken("read the audit log")];
  const days = PERIODS.some(([value]) => value === params.days) ? params.days : DEFAULT_DAYS;
  const target = field("Target", param(page, "target", { placeholder: "A class, a table or a topic" }));
  target.classList.add("wide");
  const body = h("div", "stack", loading());
  void records(page, Number(days))
    .catch(failure)
    .then((content) => fill(body, content));
  return [
    title,
    queryForm(
      page,
      "Show",
      target,
      field("Role", param(page, "role", { placeholder: "All roles" })),
      field("Period", select(PERIODS, { name: "days", value: days })),
    ),
    body,
  ];
}

// A producer renames a field, and the overview says what has stopped matching.

import { look, open, region, see, step } from "./browser.js";
import { bindCel, publish, rest, subscribe } from "./weir.js";

export async function renameField(namespace) {
  const topic = `persistent://${namespace}/flights`;
  const flights = (delay, email) =>
    Array.from({ length: 120 }, (_, n) => ({ payload: JSON.stringify({ [delay]: n % 2, [email]: "x" }) }));

  await step("a filter and a rule that stop matching need attention", async () => {
    await bindCel({ topic, subscription: "late" }, "has(payload.delay) && payload.delay > 0");
    const filters = [{ class: "weir.Redact", config: { fields: [{ path: "email", action: "remove" }] } }];
    await rest("PUT", "/weir/v1/bindings", { required: "crew", topic, filters });
    const receives = await subscribe(topic, "late");
    // Only messages that pass the filter are redacted, so the rule needs a subscription without one.
    await subscribe(topic, "all");
    await publish(topic, flights("delay", "email"));
    await receives(Array(60).fill({ payload: '{"delay":1}' }));
    await publish(topic, flights("minutes", "mail"));
    await open("");
    const attention = region("Needs attention");
    await see("weir.Cel has rejected the last", attention);
    await see("the rule for email in the required binding crew used to match", attention);
    await see(`weir subscription rewind ${topic} -s late --missed-since 2`, attention);
    await look("stopped-matching");
    await open("topic", { topic });
    await see("although earlier ones were accepted", region("late"));
    await see("% pass lately", region("late"));
    await rest("DELETE", "/weir/v1/bindings?required=crew");
  });
}

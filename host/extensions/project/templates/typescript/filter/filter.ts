import { defineFilter } from "weir";

export default defineFilter(
  {
    class: "{{class}}",
    version: "0.1.0",
    config: { above: { type: "integer", default: 5 } },
    payloadNumbers: ["priority"],
  },
  (message, config) => {
    const priority = message.payloadNumber("priority");
    // A rejected message is gone. An error leaves it to the binding's failure policy.
    if (priority === undefined) throw new Error("the payload has no priority");
    return priority > config.above;
  },
);

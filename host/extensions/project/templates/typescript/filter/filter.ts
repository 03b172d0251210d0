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
    return priority !== undefined && priority > config.above;
  },
);

import { defineFilter } from "weir";

export default defineFilter(
  { class: "bench.TypeScript", numbers: ["priority"], properties: ["region"] },
  (message) => (message.number("priority") ?? 0) > 7 && message.property("region") === "eu",
);

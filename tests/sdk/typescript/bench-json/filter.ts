import { defineFilter } from "weir";

export default defineFilter({ class: "bench.TypeScriptJson", fields: ["payload"] }, (message) => {
  const order = message.json() as { priority: number; region: string };
  return order.priority > 7 && order.region === "eu";
});

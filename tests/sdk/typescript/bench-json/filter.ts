import { defineFilter } from "weir";

export default defineFilter(
  { class: "bench.TypeScriptJson", payloadNumbers: ["priority"], payloadTexts: ["region"] },
  (message) => (message.payloadNumber("priority") ?? 0) > 7 && message.payloadText("region") === "eu",
);

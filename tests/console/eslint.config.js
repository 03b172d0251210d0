import { require } from "./tools.js";

const { browser, nodeBuiltin } = require("globals");

export default [
  require("@eslint/js").configs.recommended,
  {
    languageOptions: { globals: browser },
    rules: { eqeqeq: ["error", "smart"], "prefer-const": "error", "no-shadow": "error" },
  },
  { files: ["tests/**"], languageOptions: { globals: nodeBuiltin } },
];

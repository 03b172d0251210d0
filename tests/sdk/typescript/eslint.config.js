import js from "@eslint/js";
import { defineConfig } from "eslint/config";
import ts from "typescript-eslint";

export default defineConfig(js.configs.recommended, ts.configs.recommendedTypeChecked, ts.configs.strict, {
  languageOptions: {
    globals: { console: "readonly", process: "readonly", URL: "readonly" },
    parserOptions: { project: "tsconfig.json", tsconfigRootDir: process.cwd() },
  },
});

import eslint from "@eslint/js";
import { defineConfig } from "eslint/config";
// This does not work with TypeScript 7 yet, so package.json has version 6 beside that compiler.
import tseslint from "typescript-eslint";

export default defineConfig(
  { ignores: ["lib/", "prebuilds/"] },
  eslint.configs.recommended,
  {
    files: ["src/**"],
    extends: [tseslint.configs.strictTypeChecked],
    languageOptions: { parserOptions: { projectService: true } },
    rules: {
      "@typescript-eslint/no-confusing-void-expression": ["error", { ignoreArrowShorthand: true }],
      // Where the compiler knows less about an array than the code.
      "@typescript-eslint/no-non-null-assertion": "off",
      "@typescript-eslint/no-unused-vars": ["error", { argsIgnorePattern: "^_" }],
      "@typescript-eslint/restrict-template-expressions": ["error", { allowNumber: true }],
    },
  },
  // The compiler checks the types of these, too. In programs for tests, `client` and `name` are given.
  { files: ["**/*.{mjs,cjs}"], rules: { "no-undef": "off" } },
);

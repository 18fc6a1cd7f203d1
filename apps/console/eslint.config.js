// Paths are relative to the repository's root, where `npm run lint` starts ESLint.

import js from "@eslint/js";
import globals from "globals";

const MARKUP = ["innerHTML", "outerHTML", "insertAdjacentHTML"];

export default [
  { ignores: ["lab/server/web/console"] },
  js.configs.recommended,
  {
    languageOptions: { globals: globals.browser },
    rules: {
      eqeqeq: "error",
      "prefer-const": "error",
      "max-lines-per-function": ["error", 80],
      "no-restricted-properties": [
        "error",
        ...MARKUP.map((property) => ({ property, message: "Build elements with h()." })),
      ],
    },
  },
  { files: ["{apps/console,lab/server}/{tests,scripts}/**"], languageOptions: { globals: globals.node } },
  { files: ["{tests,benches}/*/*.cjs"], languageOptions: { globals: globals.node } },
];

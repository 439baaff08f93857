import js from "@eslint/js";

// A test runs each of its scripts in the browser as the body of an async function, so a script may
// both `await` and `return`.
const asFunctionBody = {
  preprocess: (text) => [`(async () => {${text}\n})();`],
  postprocess: (messages) => messages.flat(),
};

export default [
  js.configs.recommended,
  {
    // The scripts of a page are joined into one, so each uses names that another declares.
    files: ["src/tools/**/*.js", "models/command/tests/command/**/*.js"],
    languageOptions: { sourceType: "script" },
    rules: { "no-undef": "off", "no-unused-vars": ["error", { vars: "local" }] },
  },
  {
    files: ["models/command/tests/command/**/*.js"],
    processor: asFunctionBody,
  },
];

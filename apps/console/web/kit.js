// Everything that a page may import. `Page` in platform/http/src/page.rs describes how to write one.

/** @typedef {import("./context.js").Page} Page */
/** @typedef {import("./bytes.js").Datum} Datum */
/** @typedef {import("./components.js").Tone} Tone */
/** @typedef {import("./dom.js").Child} Child */

export * from "./bytes.js";
export * from "./chart.js";
export * from "./components.js";
export * from "./dialog.js";
export * from "./dom.js";
export * from "./entries.js";
export * from "./format.js";
export * from "./icons.js";
export * from "./keys.js";
export { RequestError, locate, upload, uploads } from "./request.js";

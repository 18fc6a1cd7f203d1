// The parts of the console that the lab shares. The files in `console/` are links to its sources.

/** @typedef {import("./console/dom.js").Child} Child */
/** @typedef {import("./console/components.js").Tone} Tone */

export * from "./console/components.js";
export * from "./console/dom.js";
export * from "./console/format.js";
export * from "./console/icons.js";
export * from "./console/theme.js";

// Keys and values, which are bytes and not always text.

/**
 * Bytes as the services put them into JSON: UTF-8 text, or hexadecimal digits.
 * @typedef {string | {hex: string}} Datum
 */

/** Characters that are invisible, look like a space, or reorder the text around them. */
const HIDDEN = /(?! )[\p{Cc}\p{Zs}\u200b\u200e\u200f\u2028-\u202e\u2066-\u2069\ufeff]/gu;

/** Spaces that a browser drops or merges. */
const HIDDEN_SPACES = /^ +| {2,}| $/g;

/** @param {Datum} datum */
export function toBytes(datum) {
  if (typeof datum === "string") return new TextEncoder().encode(datum);
  return Uint8Array.from(datum.hex.match(/../g) ?? [], (digits) => parseInt(digits, 16));
}

/**
 * The inverse of `toBytes`.
 * @param {Uint8Array} bytes
 * @returns {Datum}
 */
export function toDatum(bytes) {
  return toText(bytes) ?? { hex: Array.from(bytes, (byte) => hex(byte)).join("") };
}

/**
 * Decodes UTF-8. Returns `null` for binary data.
 * @param {Uint8Array} bytes
 * @param {boolean} isCut whether the bytes may end inside a character
 */
export function toText(bytes, isCut = false) {
  try {
    const text = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true }).decode(bytes, { stream: isCut });
    return text.includes("\0") ? null : text;
  } catch {
    return null;
  }
}

/** @param {number} value */
function hex(value, digits = 2) {
  return value.toString(16).padStart(digits, "0");
}

/** @param {number} byte */
function isPrintable(byte) {
  return byte >= 0x20 && byte < 0x7f;
}

/**
 * A name on one line, with escapes for everything that cannot be seen.
 * @param {Datum} name
 */
export function visible(name) {
  return escaped(name).replace(HIDDEN_SPACES, (spaces) => "␣".repeat(spaces.length));
}

/** @param {Datum} name */
function escaped(name) {
  if (typeof name !== "string") {
    const show = (/** @type {number} */ byte) => (isPrintable(byte) ? String.fromCharCode(byte) : `\\x${hex(byte)}`);
    return Array.from(toBytes(name), show).join("");
  }
  /** @type {Record<string, string>} */
  const short = { "\n": "\\n", "\r": "\\r", "\t": "\\t" };
  return name.replace(HIDDEN, (character) => short[character] ?? `\\u${hex(character.charCodeAt(0), 4)}`);
}

/**
 * Percent-encodes a key for a URL.
 * @param {Datum} key
 */
export function encodeKey(key) {
  return typeof key === "string" ? encodeURIComponent(key) : key.hex.replace(/../g, "%$&");
}

/**
 * The parameters that name a key in a link. `keyOf` reads them.
 * @param {Datum} key
 */
export function keyParams(key) {
  return typeof key === "string" ? { key } : { hex: key.hex };
}

/**
 * @param {URLSearchParams} params
 * @returns {Datum | null}
 */
export function keyOf(params) {
  const digits = params.get("hex");
  return digits && /^([0-9a-f]{2})+$/i.test(digits) ? { hex: digits } : params.get("key") || null;
}

/**
 * Lines of offset, hexadecimal bytes and characters.
 * @param {Uint8Array} bytes
 */
export function hexDump(bytes) {
  const lines = [];
  for (let offset = 0; offset < bytes.length; offset += 16) {
    const line = [...bytes.subarray(offset, offset + 16)];
    const digits = line.map((byte) => hex(byte)).join(" ");
    const text = line.map((byte) => (isPrintable(byte) ? String.fromCharCode(byte) : ".")).join("");
    lines.push(`${hex(offset, 6)}  ${digits.padEnd(47)}  ${text}`);
  }
  return lines.join("\n");
}

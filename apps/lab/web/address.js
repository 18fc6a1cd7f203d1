// The fragment of the page's URL, which holds the commands that reproduce a moment.

/** @param {string} commands */
export function toFragment(commands) {
  const encoded = encodeURIComponent(commands);
  return `#${encoded.replaceAll("%20", "+").replaceAll("%3B", ";").replaceAll("%3D", "=")}`;
}

/** A fragment with a broken escape is left as it is, for the simulator to refuse. @param {string} fragment */
export function fromFragment(fragment) {
  const text = fragment.slice(1).replaceAll("+", " ");
  try {
    return decodeURIComponent(text);
  } catch {
    return text;
  }
}

// Places the nodes on the stage. The places depend on nothing that changes during a run.

/** `side` is -1 if the node's text is above it, and 1 if below. @typedef {{x: number, y: number, side: number}} Place */
/** @typedef {{places: Place[], height: number, radius: number, lines: number, isCrowd: boolean}} Layout */

/** More nodes than this are drawn as small discs, without text and links. */
const RING_NODES = 12;
export const LINE_HEIGHT = 14;
/** The room for the timers around a disc. */
export const HALO = 9;
const TEXT_WIDTH = 90;
const MIN_HEIGHT = 200;
const USUAL_HEIGHT = 350;
const MAX_HEIGHT = 530;

/**
 * @param {number} count
 * @param {number} width
 * @param {number} lines of text at each node
 * @param {number} room the height that is in view. A ring exceeds it only if its nodes would overlap
 * @returns {Layout}
 */
export function layOut(count, width, lines, room) {
  const wanted = Math.min(Math.max(room, MIN_HEIGHT), USUAL_HEIGHT);
  if (count > RING_NODES) return crowd(count, width, wanted);
  const radius = count > 7 || width < 400 ? 19 : 23;
  // A lower exponent makes the ring squarer, which parts the nodes at its top and bottom.
  for (let height = wanted; height <= MAX_HEIGHT; height += 10) {
    for (const exponent of [1, 0.85, 0.7]) {
      const places = ring(count, width, height, radius + HALO + lines * LINE_HEIGHT + 4, exponent);
      if (!overlaps(places, radius + HALO, lines)) return { places, height, radius, lines, isCrowd: false };
    }
  }
  return {
    places: ring(count, width, USUAL_HEIGHT, 28, 1),
    height: USUAL_HEIGHT,
    radius: 17,
    lines: 0,
    isCrowd: false,
  };
}

/** @param {number} count @param {number} width @param {number} height @param {number} margin @param {number} exponent */
function ring(count, width, height, margin, exponent) {
  const bend = (/** @type {number} */ value) => Math.sign(value) * Math.abs(value) ** exponent;
  const points = Array.from({ length: count }, (_, index) => {
    const angle = (2 * Math.PI * (index - (count % 2 ? 0 : 0.5))) / count;
    return { x: bend(Math.sin(angle)), y: -bend(Math.round(1e6 * Math.cos(angle)) / 1e6) };
  });
  const [top, bottom] = [Math.min(...points.map(({ y }) => y)), Math.max(...points.map(({ y }) => y))];
  // A low ring makes up for its height with width.
  const halfWidth = Math.min((width - TEXT_WIDTH) / 2, 200 + Math.max(USUAL_HEIGHT - height, 0));
  const reach = halfWidth / Math.max(...points.map(({ x }) => x), 0.1);
  return points.map(({ x, y }) => ({
    x: width / 2 + x * reach,
    y: bottom === top ? height / 2 : margin + ((y - top) / (bottom - top)) * (height - 2 * margin),
    side: y < (top + bottom) / 2 + 0.05 ? -1 : 1,
  }));
}

/** @param {Place[]} places @param {number} reach of a disc with its timers @param {number} lines */
function overlaps(places, reach, lines) {
  const text = lines * LINE_HEIGHT;
  const boxes = places.flatMap(({ x, y, side }, owner) => [
    { owner, x, y, across: reach, down: reach },
    { owner, x, y: y + side * (reach + text / 2), across: TEXT_WIDTH / 2, down: text / 2 },
  ]);
  return boxes.some((a) =>
    boxes.some(
      (b) => a.owner < b.owner && Math.abs(a.x - b.x) < a.across + b.across && Math.abs(a.y - b.y) < a.down + b.down,
    ),
  );
}

/** Rows that are shifted against each other, so that few messages cross a disc. @param {number} count @param {number} width @param {number} height */
function crowd(count, width, height) {
  const columns = Math.ceil(Math.sqrt((count * width) / height));
  const rows = Math.ceil(count / columns);
  const [across, down] = [width / (columns + 0.5), height / rows];
  const places = Array.from({ length: count }, (_, index) => {
    const row = Math.floor(index / columns);
    return { x: ((index % columns) + 0.5 + (row % 2) / 2) * across, y: (row + 0.5) * down, side: 1 };
  });
  const radius = Math.min(13, Math.min(across, down) / 2 - 5);
  return { places, height, radius, lines: 0, isCrowd: true };
}

/**
 * The distance from a node, on the way to another, at which a message covers neither its disc nor its text.
 * @param {Place} from
 * @param {Place} to
 * @param {Layout} layout
 */
export function clearance(from, to, { radius, lines, isCrowd }) {
  const length = Math.hypot(to.x - from.x, to.y - from.y);
  const [across, outward] = [Math.abs(to.x - from.x) / length, (from.side * (to.y - from.y)) / length];
  const pastText = Math.min((TEXT_WIDTH / 2 + 4) / across, (radius + HALO + lines * LINE_HEIGHT + 8) / outward);
  const crossesText = lines > 0 && outward > 0 && pastText * outward > radius;
  return Math.min(Math.max(radius + (isCrowd ? 8 : 20), crossesText ? pastText : 0), length / 2) || radius + 14;
}

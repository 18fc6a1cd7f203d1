// The stage: nodes with their timers, the links between them, and the messages in flight.

import { colorClass, legend, swatch } from "./drawing.js";
import { isBlocked, labelOf, shortLabel, words } from "./frame.js";
import { h, svg } from "./kit.js";
import { HALO, LINE_HEIGHT, clearance, layOut } from "./layout.js";

/** @typedef {import("./workbench.js").Workbench} Workbench */
/** @typedef {import("./frame.js").LabNode} LabNode */
/** @typedef {import("./frame.js").Message} Message */
/** @typedef {import("./layout.js").Layout} Layout */
/** @typedef {import("./layout.js").Place} Place */

const MAX_MESSAGES = 300;
const REPLY = /(?<=.)[-_]?reply$/;
const MAX_TEXT = 16;
/** The least distance between two messages on one link, in pixels. */
const MESSAGE_GAP = 15;

/** @param {Workbench} bench */
export function stage(bench) {
  const { frame } = bench;
  const width = bench.widths.stage;
  if (width === 0) return null;
  const hasLabels = frame.nodes.some((node) => node.label !== shortLabel(node));
  const layout = layOut(frame.nodes.length, width, hasLabels ? 3 : 2, bench.stageRoom);
  const places = new Map(frame.nodes.map(({ id }, index) => [id, layout.places[index]]));
  const placeOf = (/** @type {number} */ id) => places.get(id) ?? { x: width / 2, y: layout.height / 2, side: 1 };
  const pairs = layout.isCrowd
    ? []
    : frame.nodes.flatMap((a, index) => frame.nodes.slice(index + 1).map((b) => ({ a, b })));
  const links = pairs.map(({ a, b }) => link(bench, a, b, placeOf(a.id), placeOf(b.id)));
  const nodes = frame.nodes.map((node) => disc(bench, node, placeOf(node.id), layout));
  const flying = messages(bench, placeOf, layout);
  // In a crowd, messages pass below the discs, whose numbers they would hide.
  const layers = layout.isCrowd ? [flying, nodes] : [links, nodes, flying];
  const onclick = (/** @type {Event} */ event) =>
    event.target === event.currentTarget && bench.selection.node !== undefined && bench.select({});
  return svg(
    "svg",
    { viewBox: `0 0 ${width} ${layout.height}`, height: layout.height, class: layout.isCrowd && "crowd", onclick },
    layers.map((layer) => svg("g", null, layer)),
  );
}

/** Attributes that make a shape a button. @param {string | null} label @param {() => unknown} action */
function pressable(label, action) {
  const onkeydown = (/** @type {KeyboardEvent} */ event) => {
    if (event.key !== "Enter" && event.key !== " ") return;
    event.preventDefault();
    action();
    /** @type {HTMLElement | null} */ (document.querySelector(".actions:not(.choosing) button"))?.focus();
  };
  return { role: "button", tabindex: 0, "aria-label": label, onclick: action, onkeydown };
}

/** @param {Workbench} bench @param {LabNode} a @param {LabNode} b @param {Place} from @param {Place} to */
function link(bench, a, b, from, to) {
  const { frame } = bench;
  const cuts = Number(isBlocked(frame, a.id, b.id)) + Number(isBlocked(frame, b.id, a.id));
  const verb = cuts > 0 ? "reconnect" : "cut";
  const label = `${cuts > 0 ? "Reconnect" : "Cut"} the link between ${a.label} and ${b.label}`;
  const toggle = () => {
    bench.select({ link: [a.id, b.id] });
    bench.player.act(`${verb} ${a.name}->${b.name}; ${verb} ${b.name}->${a.name}`);
  };
  const d = `M${from.x} ${from.y}L${to.x} ${to.y}`;
  const [x, y] = [(from.x + to.x) / 2, (from.y + to.y) / 2];
  return svg(
    "g",
    { class: `wire ${["", "half cut", "cut"][cuts]}`, ...(frame.recorded ? {} : pressable(label, toggle)) },
    svg("title", null, label),
    svg("path", { class: "target", d }),
    svg("path", { class: "line", d }),
    cuts > 0 &&
      svg("path", { class: "cross", d: cuts === 2 ? `M${x - 4} ${y - 4}l8 8m0-8l-8 8` : `M${x - 4} ${y - 4}l8 8` }),
  );
}

/** @param {Workbench} bench @param {LabNode} node @param {Place} place @param {Layout} layout */
function disc(bench, node, { x, y, side }, { radius, lines: room, isCrowd }) {
  const { frame, selection, picture, player } = bench;
  const look = (node.view && picture.node?.(node, frame)) || {};
  const role = !node.up ? "crashed" : node.paused ? "paused" : (look.role ?? node.view?.role);
  const lines = [node.label !== shortLabel(node) && node.label, role, look.note].filter(Boolean).map(String);
  const top = side < 0 ? -radius - HALO - lines.length * LINE_HEIGHT : radius + HALO;
  const texts = lines.map((line, index) => {
    const text = line.length > MAX_TEXT ? `${line.slice(0, MAX_TEXT - 1)}…` : line;
    return svg("text", { class: index === 0 ? "role" : "note", y: top + (index + 0.5) * LINE_HEIGHT }, text);
  });
  const timers = node.timers.slice(0, isCrowd ? 1 : 2).map(({ set, due }, index) => {
    const left = Math.min(Math.max((due - player.time) / (due - set || 1), 0), 1);
    const dashes = { pathLength: 1, "stroke-dasharray": `${left.toFixed(3)} 1`, transform: "rotate(-90)" };
    return svg("circle", { class: `timer timer-${index}`, r: radius + (isCrowd ? 2.5 : 4 + 3.5 * index), ...dashes });
  });
  const [have, of] = (node.up && !isCrowd && look.votes) || [0, 0];
  const gap = Math.min(6, (1.3 * radius) / of);
  const votes = Array.from({ length: of }, (_, index) =>
    svg("circle", {
      class: index < have ? "vote given" : "vote",
      cx: (index - (of - 1) / 2) * gap,
      cy: 10,
      r: gap / 2.7,
    }),
  );
  const isSelected = selection.node === node.id || Boolean(selection.side?.includes(node.id));
  const isCutOff = isCrowd && isBlocked(frame, frame.nodes.at(-1)?.id ?? 0, node.id);
  const classes = [colorClass(look.color), look.solid && "solid", !node.up && "down", isCutOff && "cut-off"];
  const name = isCrowd ? String(node.id) : shortLabel(node);
  const description = [...new Set([isCrowd ? node.label : name, node.label, ...lines])].join(", ");
  return svg(
    "g",
    {
      class: ["node", ...classes].filter(Boolean).join(" "),
      transform: `translate(${x.toFixed(1)} ${y.toFixed(1)})`,
      "data-node": node.name,
      "aria-pressed": String(isSelected),
      // The title names the node. It begins with the text on the disc, which a user of speech input says.
      ...pressable(null, () => bench.pickNode(node.id)),
    },
    svg("title", null, description),
    svg("circle", { class: "halo", r: radius + (isCrowd ? 5 : HALO + 1) }),
    svg("circle", { class: "body", r: radius }),
    svg("text", { class: "name", y: of > 0 ? -3 : 0 }, name),
    svg("g", null, timers, votes),
    room > 0 && svg("g", null, texts),
  );
}

/** Kinds get hues in the order in which they appear. A reply has the hue of its request. @param {Workbench} bench @param {Message} message */
export function messageClass({ picture, kinds }, message) {
  const request = message.kind.replace(REPLY, "");
  if (!kinds.includes(request)) kinds.push(request);
  const color = picture.message?.(message) ?? 3 * kinds.indexOf(request) + 1;
  return colorClass(color) + (request === message.kind ? "" : " reply");
}

/** @param {Workbench} bench @param {(id: number) => Place} placeOf @param {Layout} layout */
function messages(bench, placeOf, layout) {
  const { isCrowd } = layout;
  const { frame, player, selection } = bench;
  /** The distances that are taken on each link. @type {Map<string, number[]>} */
  const taken = new Map();
  return frame.messages.slice(0, MAX_MESSAGES).map((message) => {
    const [from, to] = [placeOf(message.from), placeOf(message.to)];
    const length = Math.hypot(to.x - from.x, to.y - from.y);
    const margin = clearance(from, to, layout);
    const span = Math.max(length - margin - clearance(to, from, layout), 0);
    let distance = span * Math.min(Math.max((player.time - message.sent) / (message.due - message.sent || 1), 0), 1);
    // Messages that would cover each other line up towards the middle of the link.
    const key = `${message.from} ${message.to}`;
    const others = taken.get(key) ?? [];
    const shift = distance > span / 2 ? -MESSAGE_GAP : MESSAGE_GAP;
    while (others.some((other) => Math.abs(other - distance) < MESSAGE_GAP - 1)) distance += shift;
    taken.set(key, [...others, distance]);
    distance = Math.min(Math.max(distance, -8), span + 8);
    if (player.arriving.ids.has(message.id))
      distance += (length - layout.radius - margin - distance) * player.arriving.fraction;
    const degrees = (Math.atan2(to.y - from.y, to.x - from.x) * 180) / Math.PI;
    const label = `${labelOf(frame, message.from)} to ${labelOf(frame, message.to)}: ${message.text}`;
    const select = () => {
      bench.select({ message: message.id });
      if (player.isPlaying) player.pause();
    };
    return svg(
      "g",
      {
        class: `message ${messageClass(bench, message)} ${message.delayed ? "delayed" : ""}`,
        transform: `translate(${from.x} ${from.y}) rotate(${degrees}) translate(${(margin + distance).toFixed(1)} ${isCrowd ? 0 : 7})`,
        "data-message": message.id,
        "aria-pressed": String(selection.message === message.id),
        ...pressable(label, select),
        // A moving message is gone before a click ends.
        onpointerdown: select,
      },
      svg("title", null, label),
      svg("circle", { class: "halo", r: isCrowd ? 8 : 12 }),
      svg("path", { class: "body", d: isCrowd ? "M8 0L-5 5V-5z" : "M9 0L3 6H-7V-6H3z" }),
    );
  });
}

/** Explains the colors and rings on the stage. @param {Workbench} bench */
export function stageKey(bench) {
  const { frame, picture } = bench;
  /** @typedef {[import("./kit.js").Child, string]} Item */
  /** @type {Item[]} */
  const colors = (picture.legend ?? []).map(([color, meaning]) => [swatch(color), meaning]);
  const kinds = new Map(frame.messages.map((message) => [message.kind, messageClass(bench, message)]));
  /** @type {Item[]} */
  const flying = [...kinds].map(([kind, look]) => [
    h("span", { class: `arrow ${look}` }),
    frame.textbook?.messages[kind] ?? words(kind.replace(REPLY, " reply")),
  ]);
  /** @type {Item} */
  const timer = [h("span", { class: "ring" }), "time left on a timer"];
  return legend([timer, ...colors, ...flying]);
}

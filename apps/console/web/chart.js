// A line chart over time.

import { h, svg } from "./dom.js";
import { formatDuration } from "./format.js";

/** @typedef {{name: string, values: (number | null)[]}} Series */

/** The spans that the time axis grows through. */
const SPANS_MS = [30_000, 60_000, 120_000, 240_000];
/** Samples that are further apart are not connected. */
const MAX_GAP_MS = 10_000;

/**
 * @param {object} options
 * @param {number[]} options.times of the samples, in milliseconds, ascending
 * @param {Series[]} options.series a value for each time; `null` leaves a gap
 * @param {(value: number) => string} options.format
 * @param {string} options.whenEmpty
 * @param {number | null} options.pointer the place that the user points at, from 0 to 1
 * @param {(pointer: number | null) => void} options.onPoint
 */
export function chart({ times, series, format, whenEmpty, pointer, onPoint }) {
  const end = times.at(-1) ?? 0;
  const spanMs = SPANS_MS.find((span) => span * 1.2 >= end - (times[0] ?? 0)) ?? Math.max(...SPANS_MS);
  const places = times.map((time) => 1 - (end - time) / spanMs);
  const inView = series.flatMap(({ values }) => values.filter((_, index) => (places[index] ?? -1) >= 0));
  const known = inView.filter((value) => value !== null);
  const top = roundUp(Math.max(...known, 1));
  const chosen = nearest(places, pointer ?? 1);

  const legend = series.map(({ name, values }, index) => {
    const value = values[chosen] ?? null;
    const figure = h("strong", null, value === null ? "–" : format(value));
    return h("span", { class: `series-${index + 1}` }, h("span", { class: "muted" }, `${name} `), figure);
  });
  const lines = series.map(({ values }, index) =>
    svg("g", { class: `series-${index + 1}` }, runs(times, places, values, top).map(drawRun)),
  );
  const cursor =
    pointer !== null && svg("path", { class: "cursor", d: `M${100 * Math.max(places[chosen] ?? 1, 0)} 0v100` });
  const grid = svg("path", { class: "grid", d: "M0 0h100M0 50h100M0 100h100" });
  const onpointermove = (/** @type {PointerEvent} */ event) => {
    const box = /** @type {Element} */ (event.currentTarget).getBoundingClientRect();
    onPoint((event.clientX - box.left) / box.width);
  };
  const plot = h(
    "div",
    { class: "plot", onpointermove, onpointerleave: () => onPoint(null) },
    svg("svg", { viewBox: "0 0 100 100", preserveAspectRatio: "none", "aria-hidden": "true" }, grid, lines, cursor),
    known.length === 0 && h("p", null, whenEmpty),
  );
  const ages = [`${formatDuration(spanMs)} ago`, formatDuration(spanMs / 2), "now"];
  const legendRow = h("div", { class: "legend" }, legend);
  return h("div", { class: "chart" }, legendRow, axis("y", [format(top), format(top / 2), "0"]), plot, axis("x", ages));
}

/** @param {"x" | "y"} direction @param {string[]} labels */
function axis(direction, labels) {
  return h(
    "div",
    { class: `axis ${direction}`, "aria-hidden": "true" },
    labels.map((label) => h("span", null, label)),
  );
}

/**
 * The next round number whose half is round too.
 * @param {number} value
 */
function roundUp(value) {
  const power = 10 ** Math.floor(Math.log10(value));
  return power * ([1, 2, 3, 4, 6, 8].find((step) => step * power >= value) ?? 10);
}

/** @param {number[]} places @param {number} target */
function nearest(places, target) {
  const distances = places.map((place) => Math.abs(place - target));
  return distances.indexOf(Math.min(...distances));
}

/**
 * Splits a series into runs of connected points.
 * @param {number[]} times
 * @param {number[]} places
 * @param {(number | null)[]} values
 * @param {number} top
 */
function runs(times, places, values, top) {
  /** @type {{x: number, y: number}[][]} */
  const all = [[]];
  values.forEach((value, index) => {
    const place = places[index] ?? -1;
    if (value === null || (times[index] ?? 0) - (times[index - 1] ?? 0) > MAX_GAP_MS) all.push([]);
    if (value !== null && place >= 0) all.at(-1)?.push({ x: 100 * place, y: 100 * (1 - value / top) });
  });
  return all.filter((run) => run.length > 0);
}

/** @param {{x: number, y: number}[]} run */
function drawRun(run) {
  // The final `h0` makes a single point visible as a dot.
  const line = `M${run.map(({ x, y }) => `${x.toFixed(2)} ${y.toFixed(2)}`).join("L")}h0`;
  return [
    svg("path", { class: "area", d: `${line}V100H${run[0]?.x.toFixed(2)}z` }),
    svg("path", { class: "line", d: line }),
  ];
}

// The keys and values of a word count: each map's input and partitions, and each reduce's groups and sums.

import { chip, chips, grid, h, section } from "../drawing.js";
import { plural } from "../kit.js";

/** @typedef {{lines: string[], bad: number | null, partitions: [word: string, count: number][][] | null}} Split */
/** @typedef {{splits: Split[], groups: (Record<string, number[]> | null)[], shuffled: number}} Words */

/** A partition has the same hue at the maps and at its reduce. @param {number} partition */
const hue = (partition) => 1 + 3 * partition;

/** @param {Split} split @param {number} number */
function mapRow({ lines, bad, partitions }, number) {
  const input = lines.map((line, index) =>
    h("span", { class: "record" }, index === bad ? chip(line, { color: "bad", title: "The bad record" }) : line),
  );
  const pairs = (partitions ?? []).flatMap((pairs, partition) =>
    pairs.map(([word, count]) =>
      chip(`${word}\u00a0${count}`, { color: hue(partition), title: `For reduce-${partition}` }),
    ),
  );
  return [`map-${number}`, input, chips(pairs)];
}

/** @param {Record<string, number[]> | null} groups @param {number} number */
function reduceRow(groups, number) {
  const entries = Object.entries(groups ?? {});
  const color = hue(number);
  const sum = (/** @type {number[]} */ counts) => counts.reduce((total, count) => total + count, 0);
  return [
    chip(`reduce-${number}`, { color }),
    chips(entries.map(([word, counts]) => chip(`${word}\u00a0[${counts.join(",")}]`, { color }))),
    chips(entries.map(([word, counts]) => chip(`${word}\u00a0${sum(counts)}`, { color, solid: true }))),
  ];
}

/** @param {Words} words */
export function wordCount({ splits, groups, shuffled }) {
  return section(
    `Word count: ${plural(shuffled, "pair")} for the reduces`,
    grid(["Map", "Input", "Pairs, colored by partition"], splits.map(mapRow)),
    grid(["Reduce", "Values of each key", "Output"], groups.map(reduceRow)),
  );
}

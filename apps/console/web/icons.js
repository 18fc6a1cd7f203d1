// Line icons on a grid of 16 by 16.

import { svg } from "./dom.js";

const CIRCLE = "M14.25 8a6.25 6.25 0 1 1-12.5 0 6.25 6.25 0 0 1 12.5 0z";

/** @type {Record<string, string>} */
const PATHS = {
  alert: `${CIRCLE}M8 4.8v3.7M8 11v.1`,
  auth: "M10.5 5a2.5 2.5 0 1 1-5 0 2.5 2.5 0 0 1 5 0zM2.75 14c0-2.6 2.2-4.25 5.25-4.25S13.25 11.4 13.25 14",
  back: "M10 3L5 8l5 5",
  cache: "M9 1.75L3.25 9H7.5L7 14.25 12.75 7H8.5z",
  check: "M3 8.5l3.2 3.2L13 4.8",
  close: "M4 4l8 8M12 4l-8 8",
  copy: "M5.75 5.75h8v8h-8zM10.25 3.5V2.25h-8v8H3.5",
  download: "M8 2v8M4.8 7L8 10.2 11.2 7M2.5 11.5v2h11v-2",
  file: "M3.5 1.75h5.5l3.5 3.5v9h-9zM9 1.75v3.5h3.5",
  first: "M12 3L7 8l5 5M4 3v10",
  forward: "M6 3l5 5-5 5",
  fs: "M1.75 3h4.5l1.5 2h6.5v8H1.75z",
  grid: "M2.25 2.25h4.5v4.5h-4.5zM9.25 2.25h4.5v4.5h-4.5zM2.25 9.25h4.5v4.5h-4.5zM9.25 9.25h4.5v4.5h-4.5z",
  inbox: "M1.75 9l2-6h8.5l2 6v4H1.75zM1.75 9h3.5l1 1.75h3.5l1-1.75h3.5",
  info: `${CIRCLE}M8 7.5v3.7M8 5v.1`,
  jobs: "M2 3h3l3 5-3 5H2M2 8h12M11 5l3 3-3 3",
  kv: "M8 10.75a3 3 0 1 1-6 0 3 3 0 0 1 6 0zM7.2 8.6l6.3-6.3M11.3 4.5l2.2 2.2",
  link: "M6.5 9.5l3-3M7 4.5l1.3-1.3a3.2 3.2 0 0 1 4.5 4.5L11.5 9M9 11.5l-1.3 1.3a3.2 3.2 0 0 1-4.5-4.5L4.5 7",
  lock: "M3.25 7h9.5v7h-9.5zM5.25 7V4.75a2.75 2.75 0 0 1 5.5 0V7",
  logout: "M6.5 2.5h-4v11h4M6.5 8H14M11 5l3 3-3 3",
  overview: "M1.5 8.25h2.75L6.25 3l3.5 10 2-4.75h2.75",
  pause: "M5.25 3v10M10.75 3v10",
  play: "M4.5 2.75v10.5L13 8z",
  plus: "M8 3v10M3 8h10",
  queue: "M2 3.5h12M2 8h12M2 12.5h7",
  redis: "M8 2l6.25 3L8 8 1.75 5zM1.75 8L8 11l6.25-3M1.75 11L8 14l6.25-3",
  skip: "M3 3l5 5-5 5M8.5 3l5 5-5 5",
  store:
    "M13.5 4c0 1.2-2.5 2.2-5.5 2.2S2.5 5.2 2.5 4 5 1.8 8 1.8s5.5 1 5.5 2.2v8c0 1.2-2.5 2.2-5.5 2.2s-5.5-1-5.5-2.2V4M13.5 8c0 1.2-2.5 2.2-5.5 2.2S2.5 9.2 2.5 8",
  switch: "M5 4h6a4 4 0 0 1 0 8H5a4 4 0 0 1 0-8zM12 8a1 1 0 1 1-2 0 1 1 0 0 1 2 0z",
  tasks: "M1.75 2.75h12.5v10.5H1.75zM4.5 6l2 2-2 2M8.5 10.25h3",
  theme: `${CIRCLE}M8 1.75v12.5M8 5h5.2M8 8h6M8 11h5.2`,
  trash: "M2.5 4.25h11M6 4V2.25h4V4M3.75 4.25l.75 9.5h7l.75-9.5",
  upload: "M8 10.5V2.3M4.8 5.3L8 2.1l3.2 3.2M2.5 11.5v2h11v-2",
  zookeeper: "M6.25 2h3.5v3.5h-3.5zM2 10.5h3.5V14H2zM10.5 10.5H14V14h-3.5zM8 5.5V8M3.75 10.5V8h8.5v2.5",
};

/**
 * An icon that screen readers skip. An unknown name gives a neutral one.
 * @param {string} name
 */
export function icon(name) {
  const path = svg("path", { d: PATHS[name] ?? PATHS.grid });
  return svg("svg", { class: "icon", viewBox: "0 0 16 16", "aria-hidden": "true" }, path);
}

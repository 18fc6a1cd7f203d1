// The bar at the bottom: play, step, scrub and speed. Its buttons never move.

import { followed, formatClock } from "./frame.js";
import { formatCount, h, icon } from "./kit.js";
import { menu } from "./settings.js";

const SPEEDS = [0.25, 0.5, 1, 2, 4, 16, 64];

/**
 * A button that may be pressed again while its action runs, and that keeps the focus when disabled.
 * @param {import("./kit.js").Child} content
 * @param {() => unknown} action
 * @param {{kind?: string, disabled?: boolean, label?: string}} options
 */
export function control(content, action, { kind = "", disabled = false, label } = {}) {
  const state = { "aria-disabled": disabled && "true", "aria-label": label, title: label };
  return h(
    "button",
    { type: "button", class: `button ${kind}`, ...state, onclick: () => disabled || action() },
    content,
  );
}

/** @param {import("./workbench.js").Workbench} bench */
export function transport(bench) {
  const { player, frame } = bench;
  const isAtStart = frame.step === 0;
  const isAtEnd = frame.step === frame.steps && (frame.next_due === null || Boolean(frame.halted));
  const skip = () => (followed(frame) ? player.nextCaption() : player.advance("next"));
  const [symbol, word] = player.isPlaying ? ["pause", "Pause"] : ["play", "Play"];
  const buttons = h(
    "div",
    { class: "row" },
    control(icon("first"), () => player.jump("goto 0"), { label: "Go to the start", disabled: isAtStart }),
    control(icon("back"), () => player.jump("back"), { label: "Step back", disabled: isAtStart }),
    control([icon(symbol), word], () => player.toggle(), { kind: "primary play" }),
    control(icon("forward"), () => player.advance("step"), { label: "Step", disabled: isAtEnd }),
    control(icon("skip"), skip, { label: "Skip to the next notable step", disabled: isAtEnd }),
  );
  const scrubber = h("input", {
    type: "range",
    min: 0,
    max: frame.steps,
    "data-value": frame.step,
    "aria-label": "Timeline",
    oninput: (/** @type {{target: HTMLInputElement}} */ event) => player.scrub(event.target.valueAsNumber),
  });
  const speeds = SPEEDS.map((speed) => [String(speed), `${speed}×`]);
  const speed = menu("Speed", speeds, String(player.speed), (value) => {
    player.speed = Number(value);
    bench.render();
  });
  const place = `Step ${formatCount(frame.step)} of ${formatCount(frame.steps)}`;
  const clock = h("div", { class: "clock" }, h("span", null, place), h("small", null, formatClock(frame.time)));
  return h("footer", { class: "transport" }, h("div", null, buttons, scrubber, clock, speed));
}

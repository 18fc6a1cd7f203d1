// The console's page for the work queue: its size, and the actions of a producer and a worker.

import { button, card, empty, form, formatCount, formatDuration, h, header, hint, stats } from "/console/kit.js";
import { submitButton, table, toast, visible } from "/console/kit.js";

/** @typedef {{task: number, attempt: number, work: string}} Offer */

/** Time after which a task that was taken here is offered to another worker. */
const SILENCE_MS = 60_000;

/** The tasks that this tab has taken. @type {(Offer & {deadline: number})[]} */
let taken = [];

/** @param {import("/console/kit.js").Page} page */
export default async function (page) {
  const push = async (/** @type {FormData} */ data, /** @type {HTMLFormElement} */ element) => {
    /** @type {{Pushed: number} | string} */
    const answer = await page.json("/queue/push", { json: { work: data.get("work") } });
    if (typeof answer === "string") throw new Error("the queue is full; nothing was changed");
    element.reset();
    toast(`Pushed task ${answer.Pushed}`);
    await refresh();
  };
  const take = async () => {
    const deadline = Date.now() + SILENCE_MS;
    /** @type {{Offered: Offer} | string} */
    const answer = await page.json("/queue/take", { json: { silence_ms: SILENCE_MS, wait_ms: 0 } });
    if (typeof answer === "string") toast("No task is waiting", "info");
    else taken.push({ ...answer.Offered, deadline });
    await refresh();
  };
  const finish = async (/** @type {Offer} */ { task, attempt }) => {
    const isDone = (await page.json("/queue/done", { json: { attempt } })) === "Done";
    taken = taken.filter((offer) => offer.attempt !== attempt);
    toast(isDone ? `Task ${task} is done` : `Task ${task} had already returned to the queue`, isDone ? "good" : "warn");
    await refresh();
  };
  const refresh = async () => {
    /** @type {{Size: [number, number]}} */
    const {
      Size: [waiting, inProgress],
    } = await page.json("/queue/size", { method: "POST" });
    taken = taken.filter(({ deadline }) => deadline > Date.now());
    const rows = taken.map((offer) => [
      h("span", { class: "mono" }, visible(offer.work)),
      offer.task,
      formatDuration(offer.deadline - Date.now()),
      h(
        "div",
        { class: "row end" },
        button("Done", () => finish(offer)),
      ),
    ]);
    const columns = ["Work", { title: "Task", numeric: true, wide: true }, { title: "Returns in", numeric: true }, ""];
    const none = empty(
      "You have taken no task",
      "A task that you take returns to the queue after a minute, unless you mark it done.",
    );
    const input = h("input", {
      name: "work",
      class: "grow",
      required: true,
      autocomplete: "off",
      placeholder: "resize cat.jpg",
      "aria-label": "Work",
    });
    page.show(
      header("Queue", button("Take a task", take)),
      stats([
        ["Waiting", formatCount(waiting), "for a worker"],
        ["In progress", formatCount(inProgress), "taken by workers"],
      ]),
      card("Push a task", form({ class: "row", submit: push }, input, submitButton("Push"))),
      card("Taken by you", table(columns, rows, none)),
      hint("synod queue push 'resize cat.jpg'"),
    );
  };
  await page.poll(1000, refresh);
}

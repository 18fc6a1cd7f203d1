// The console's page for the work queues: their sizes, the tasks of one, and the actions on them.

import { badge, button, card, crumbs, dialog, empty, field, form, formatCount, formatDuration } from "/console/kit.js";
import {
  h,
  header,
  hint,
  openableCell,
  pager,
  plural,
  stats,
  submitButton,
  table,
  toBytes,
  toast,
} from "/console/kit.js";

/** @typedef {import("/console/kit.js").Page} Page */
/** @typedef {"waiting" | "delayed" | "taken" | "dead"} State */
/** @typedef {Record<State, number> & {name: string, max_attempts: number | null}} Summary */
/** @typedef {{task: number, state: State, failures: number, reason: string | null, work: string}} Task */
/** @typedef {{task: number, attempt: number, work: string}} Offer */

const DEFAULT = "default";
/** Time after which a task that was taken here is offered to another worker. */
const SILENCE_MS = 60_000;
const PAGE_TASKS = 25;
/** @type {State[]} */
const STATES = ["waiting", "delayed", "taken", "dead"];
/** @type {Record<State, import("/console/kit.js").Tone>} */
const TONES = { waiting: "idle", delayed: "warn", taken: "info", dead: "bad" };
const TITLES = { waiting: "Waiting", delayed: "Delayed", taken: "Taken", dead: "Dead" };

/** The tasks that this tab has taken. @type {(Offer & {queue: string, deadline: number})[]} */
let taken = [];

/** @param {Page} page */
export default async function (page) {
  /** @type {() => Promise<Summary[]>} */
  const listQueues = async () => (await page.json("/queue/named", { method: "POST" })).Queues;
  // The first queue is the default one, unless the user may read only some.
  const name = page.params.get("name") ?? (await listQueues())[0]?.name ?? page.readable[0] ?? DEFAULT;

  const refresh = async () => {
    const body = { state: page.params.get("state"), after: Number(page.params.get("after")), limit: PAGE_TASKS };
    const [queues, status, listing] = await Promise.all([
      listQueues(),
      post(page, name, "status", {}),
      post(page, name, "list", body),
    ]);
    /** @type {Summary} */
    const queue = status.Status;
    taken = taken.filter(({ deadline }) => deadline > Date.now());
    const mayWrite = page.may("write", name);
    page.show(
      header(
        crumbs([["Queue", page.link()], [name]]),
        queues.some((other) => other.name !== name) && queueChooser(page, name, queues),
        mayWrite && button("Take a task", actions.take),
        mayWrite && button("Limit attempts", () => actions.limit(queue)),
        mayWrite && queue.dead > 0 && button("Retry dead tasks", () => actions.retry()),
        mayWrite && button("Purge", () => actions.purge(), "danger"),
      ),
      stats([
        ["Waiting", formatCount(queue.waiting), "for a worker"],
        ["Delayed", formatCount(queue.delayed), "until later"],
        ["Taken", formatCount(queue.taken), "by workers"],
        [
          "Dead",
          formatCount(queue.dead),
          queue.max_attempts ? `after ${plural(queue.max_attempts, "attempt")}` : "attempts are not limited",
        ],
      ]),
      page.may("write") && card("Push a task", pushForm(name, actions)),
      h("div", { hidden: taken.length === 0 }, card("Taken by you", takenTable(actions))),
      card(`Tasks of ${name}`, taskTable(page, name, listing.Page, actions)),
      card("Queues", queueTable(page, queues)),
      hint(`synod queue work${name === DEFAULT ? "" : ` --queue ${name}`} -- ./handle`),
    );
  };
  const actions = actionsOn(page, name, refresh);
  await page.poll(1000, refresh);
}

/**
 * @param {Page} page
 * @param {string} queue
 * @param {string} verb
 * @param {object} json
 */
async function post(page, queue, verb, json) {
  const path = `/queue/named/${encodeURIComponent(queue)}/${verb}`;
  const answer = await page.json(path, { json });
  if (answer === "Full") throw new Error("there are too many tasks or queues; nothing was changed");
  return answer;
}

/** @typedef {ReturnType<typeof actionsOn>} Actions */

/** @param {Page} page @param {string} name @param {() => Promise<void>} refresh */
function actionsOn(page, name, refresh) {
  return {
    /** @param {FormData} data */
    async push(data) {
      const queue = String(data.get("queue"));
      const answer = await post(page, queue, "push", { work: data.get("work") });
      toast(`Pushed task ${answer.Pushed}`);
      // The task is stored whether or not the list can be read. The next poll reports a failure.
      if (queue === name) refresh().catch(() => {});
      else page.go({ name: queue });
    },

    async take() {
      const deadline = Date.now() + SILENCE_MS;
      const answer = await post(page, name, "take", { silence_ms: SILENCE_MS, wait_ms: 0 });
      if (answer === "Empty") toast("No task is waiting", "info");
      else taken.push({ ...answer.Offered, queue: name, deadline });
      await refresh();
    },

    /** @param {"done" | "fail"} verb @param {Offer & {queue: string}} offer */
    async report(verb, { queue, task, attempt }) {
      const answer = await post(page, queue, verb, { attempt });
      taken = taken.filter((offer) => offer.attempt !== attempt);
      if (answer === "Over") toast(`Your attempt at task ${task} had already ended`, "warn");
      else toast(`Task ${task} is ${answer.Failed ?? "done"}`);
      await refresh();
    },

    /** @param {number} [task] */
    async retry(task) {
      toast(`Retried ${plural((await post(page, name, "retry", { task })).Retried, "task")}`);
      await refresh();
    },

    /** Removes one task, or all that the list's filter selects. @param {number} [task] */
    async purge(task) {
      const state = page.params.get("state");
      const submit = async () => {
        toast(`Purged ${plural((await post(page, name, "purge", { task, state })).Purged, "task")}`);
      };
      const title = task ? `Purge task ${task}?` : `Purge all ${state ? `${state} ` : ""}tasks of ${name}?`;
      await dialog({ title, action: "Purge", kind: "danger", submit }, h("p", null, "This cannot be undone."));
      await refresh();
    },

    /** @param {Summary} queue */
    async limit({ max_attempts }) {
      const input = h("input", { name: "attempts", type: "number", min: 1, value: max_attempts ?? "" });
      const submit = (/** @type {FormData} */ data) =>
        post(page, name, "limit", { max_attempts: Number(data.get("attempts")) || null });
      const help = "A task that fails this often is kept as dead. Leave the field empty for no limit.";
      await dialog({ title: `Limit the attempts in ${name}`, action: "Save", submit }, field("Attempts", input, help));
      await refresh();
    },
  };
}

/** @param {Page} page @param {string} current @param {Summary[]} queues */
function queueChooser(page, current, queues) {
  const onchange = (/** @type {Event} */ event) =>
    page.go({ name: /** @type {HTMLSelectElement} */ (event.target).value });
  // A queue that has never had a task is not listed.
  const names = [...new Set([...queues.map(({ name }) => name), current])];
  const options = names.map((value) => h("option", { value, selected: value === current }, value));
  // The key replaces the element, whose selection would otherwise outlive the Back button.
  return h("select", { "aria-label": "Shown queue", "data-key": names.concat(current).join(), onchange }, options);
}

/** @param {string} name @param {Actions} actions */
function pushForm(name, actions) {
  const common = { required: true, autocomplete: "off" };
  return form(
    { class: "row labelled", submit: actions.push, entry: "work" },
    field("Queue", h("input", { ...common, name: "queue", value: name, size: 12 })),
    h("div", { class: "grow" }, field("Work", h("input", { ...common, name: "work", placeholder: "resize cat.jpg" }))),
    submitButton("Push"),
  );
}

/** @param {string} text */
function preview(text) {
  return openableCell(toBytes(text));
}

/** @param {Actions} actions */
function takenTable(actions) {
  const rows = taken.map((offer) => [
    preview(offer.work),
    formatDuration(offer.deadline - Date.now()),
    h(
      "div",
      { class: "row end" },
      button("Done", () => actions.report("done", offer)),
      button("Give back", () => actions.report("fail", offer)),
    ),
  ]);
  return table(["Work", { title: "Returns in", numeric: true, wide: true }, ""], rows);
}

/** @param {Page} page @param {string} name @param {{tasks: Task[], more: boolean}} listing @param {Actions} actions */
function taskTable(page, name, { tasks, more }, actions) {
  const state = page.params.get("state");
  const onchange = (/** @type {Event} */ event) =>
    page.go({ name, state: /** @type {HTMLSelectElement} */ (event.target).value || null });
  const filter = h(
    "select",
    { "aria-label": "State", "data-key": state, onchange },
    h("option", { value: "" }, "All states"),
    STATES.map((value) => h("option", { value, selected: value === state }, TITLES[value])),
  );

  const mayWrite = page.may("write", name);
  const rows = tasks.map(({ task, state, failures, reason, work }) => [
    task,
    [preview(work), reason && h("small", null, preview(reason))],
    badge(TITLES[state], TONES[state]),
    failures,
    h(
      "div",
      { class: "row end", "data-key": task },
      mayWrite && state === "dead" && button("Retry", () => actions.retry(task)),
      mayWrite && button("Purge", () => actions.purge(task), "quiet"),
    ),
  ]);
  const columns = [
    { title: "Task", wide: true },
    "Work",
    "State",
    { title: "Failures", numeric: true, wide: true },
    "",
  ];
  const first = page.params.has("after") ? page.link({ name, state }) : null;
  const next = more ? page.link({ name, state, after: tasks.at(-1)?.task }) : null;
  return [
    h("div", { class: "row" }, filter),
    table(columns, rows, empty(state ? "No task is in this state" : "This queue is empty")),
    pager(plural(tasks.length, "task"), first, next),
  ];
}

/** @param {Page} page @param {Summary[]} queues */
function queueTable(page, queues) {
  const rows = queues.map((queue) => [
    h("a", { class: "clip", href: page.link({ name: queue.name }) }, queue.name),
    ...STATES.map((state) => formatCount(queue[state])),
  ]);
  const counts = STATES.map((state) => ({ title: TITLES[state], numeric: true, wide: state === "delayed" }));
  return table(["Name", ...counts], rows, empty("There is no queue that you may read"));
}

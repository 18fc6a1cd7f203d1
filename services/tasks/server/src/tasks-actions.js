// The buttons and dialogs of the console's page for the cluster manager.

import { button, dialog, field, h, toast } from "/console/kit.js";

/** @typedef {import("/console/kit.js").Page} Page */
/** @typedef {import("./page.js").Agent} Agent */
/** @typedef {import("./page.js").App} App */

/** @param {Page} page @param {Agent} agent */
export function drainButton(page, { id, name, mode }) {
  if (!page.may("write", "")) return null;
  /** @param {"drain" | "undrain"} route @param {string} message */
  const send = async (route, message) => {
    await page.request(`/tasks/${route}`, { json: { agent: id } });
    toast(message);
  };
  const drain = () =>
    dialog(
      { title: `Drain ${name}?`, action: "Drain", submit: () => send("drain", `Draining ${name}`) },
      h("p", null, "Its tasks move to other agents, and it takes no new ones."),
    );
  const undrain = () =>
    dialog(
      { title: `Undrain ${name}?`, action: "Undrain", submit: () => send("undrain", `${name} is active`) },
      h("p", null, "It takes tasks again. Tasks that have moved stay where they are."),
    );
  return mode === "active" ? button("Drain", drain, "quiet") : button("Undrain", undrain, "quiet");
}

/** @param {Page} page @param {App} app @param {"quiet"} [kind] */
export function appActions(page, { name, instances, is_over, rollout, generation }, kind) {
  if (!page.may("write", name)) return [];
  const scaleTo = async (/** @type {number} */ count) => {
    await page.request("/tasks/scale", { json: { name, instances: count } });
    toast(count === 0 ? `Stopping ${name}` : `Scaling ${name} to ${count}`);
  };
  const scale = () =>
    dialog(
      { title: `Scale ${name}`, action: "Scale", submit: (data) => scaleTo(Number(data.get("instances"))) },
      field(
        "Instances",
        h("input", { name: "instances", type: "number", min: 0, value: Math.max(instances, 1), required: true }),
      ),
    );
  const stop = () =>
    dialog(
      { title: `Stop ${name}?`, action: "Stop", kind: "danger", submit: () => scaleTo(0) },
      h("p", null, "All of its tasks are ended."),
    );
  const submitRollback = async () => {
    await page.request("/tasks/rollback", { json: { name } });
    toast(`Rolling ${name} back`);
  };
  const rollBack = () =>
    dialog(
      { title: `Roll ${name} back?`, action: "Roll back", submit: submitRollback },
      h("p", null, "Its instances return to the last good version, a few at a time."),
    );
  const submitRestart = async () => {
    // The generation lets the master recognize a repeated request.
    await page.request("/tasks/restart", { json: { name, generation } });
    toast(`Restarting ${name}`);
  };
  const restart = () =>
    dialog(
      { title: `Restart ${name}?`, action: "Restart", submit: submitRestart },
      h("p", null, "Its tasks are replaced, a few at a time. A periodic app runs now."),
    );
  const submitDelete = async () => {
    await page.request("/tasks/delete", { json: { name } });
    toast(`Deleted ${name}`);
    page.go();
  };
  const remove = () =>
    dialog(
      { title: `Delete ${name}?`, action: "Delete", kind: "danger", submit: submitDelete },
      h("p", null, "Its definition, versions and uploaded files are removed. Its volumes stay."),
    );
  return [
    is_over ? button("Delete", remove, kind ?? "danger") : button("Stop", stop, kind ?? "danger"),
    !kind && !is_over && rollout?.can_roll_back && button("Roll back", rollBack),
    !kind && !is_over && generation !== undefined && button("Restart", restart),
    button("Scale", scale, kind),
  ];
}

/** @param {Page} page */
export function runApp(page) {
  // Lets the master recognize a repeated request.
  const request = Math.floor(Math.random() * 2 ** 52);
  const submit = async (/** @type {FormData} */ data) => {
    const [name, amount] = [String(data.get("name")), (/** @type {string} */ key) => Number(data.get(key))];
    const resources = { cpus: amount("cpus"), mem: amount("mem") };
    const task = { command: { value: data.get("command") } };
    const app = {
      name,
      request,
      resources,
      task,
      instances: amount("instances"),
      ports: amount("ports"),
      restart: data.get("restart") || null,
    };
    // The master refuses the name of a running app, but would replace the definition of an ended one.
    /** @type {{apps: App[]}} */
    const { apps } = await page.json("/tasks/overview");
    if (apps.some((other) => other.name === name && other.is_over))
      throw new Error(`the app ${name} exists already; scale it to run it again, or delete it first`);
    await page.request("/tasks/run", { json: app });
    page.go({ app: name });
  };
  /** @param {string} label @param {string} name @param {number} value @param {number} min */
  const number = (label, name, value, min, step = "1") =>
    field(label, h("input", { type: "number", name, value, min, step, required: true }));
  const text = { required: true, autocomplete: "off", autocapitalize: "off", spellcheck: "false" };
  const policies = Object.entries({
    "": "Always if it has ports, else if it fails",
    "on-failure": "If it fails",
    always: "Always",
    never: "Never",
  });
  return dialog(
    { title: "Run an app", action: "Run", submit },
    field("Name", h("input", { name: "name", ...text })),
    field(
      "Command",
      h("input", { name: "command", class: "mono", placeholder: "echo hello", ...text }),
      "A shell runs it on an agent. $PORT is its first port.",
    ),
    h(
      "div",
      { class: "fields" },
      number("Instances", "instances", 1, 1),
      number("CPUs", "cpus", 0.1, 0.001, "any"),
      number("Memory, MiB", "mem", 256, 1),
      number("Ports", "ports", 0, 0),
    ),
    field(
      "Restart",
      h(
        "select",
        { name: "restart" },
        policies.map(([value, label]) => h("option", { value }, label)),
      ),
    ),
  );
}

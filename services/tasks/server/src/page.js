// The console's page for the cluster manager: apps, tasks and agents, and the output of one task.

import { badge, button, card, crumbs, empty, facts, formatBytes, formatDuration, h, header } from "/console/kit.js";
import { hint, icon, meter, notice, output, plural, shellQuote, stack, stats, table } from "/console/kit.js";
import { appActions, drainButton, runApp } from "./tasks-actions.js";
import { Log } from "./tasks-log.js";

/** @typedef {import("/console/kit.js").Page} Page */
/** @typedef {{cpus?: number, mem?: number}} Resources */
/** @typedef {{state: string, version: number, updated: number, reason: string | null, failed_task: string | null, can_roll_back: boolean}} Rollout */
/** @typedef {{name: string, role: string, instances: number, tasks: number, running: number, is_over: boolean, has_failed: boolean, version: number, rollout: Rollout | null} & Extras} App */
/** @typedef {{generation?: number, port?: {number: number, failures: string[]} | null, schedule?: {next: string | null, is_idle: boolean} | null}} Extras */
/** @typedef {{version: number, state: string, age_s: number, reason: string | null, is_current: boolean}} Version */
/**
 * @typedef {object} Task
 * @property {string} id
 * @property {string} name
 * @property {string} framework
 * @property {string} agent
 * @property {string} agent_name
 * @property {number | null} version
 * @property {boolean} is_latest whether it is the newest task of an instance of an app
 * @property {boolean} is_stopping
 * @property {boolean} [is_connected]
 * @property {string} container
 * @property {string} state
 * @property {boolean} has_ended
 * @property {boolean | null} healthy
 * @property {string | null} message
 * @property {number} age_s
 * @property {Resources} resources
 * @property {Resources | null} [used]
 * @property {string[]} addresses
 */
/**
 * @typedef {object} Agent
 * @property {string} id
 * @property {string} name
 * @property {string} hostname
 * @property {string} mode
 * @property {string | null} progress
 * @property {string} state
 * @property {string | null} trouble
 * @property {Record<string, string>} attributes
 * @property {Resources} total
 * @property {Resources} used
 * @property {number} tasks
 */
/** @typedef {{id: string, name: string, roles: string[], connected: boolean, offers: number}} Framework */
/** @typedef {{name: string, weight: number, share: number, held: Resources, quota: Resources | null}} Role */
/** @typedef {{apps: App[], tasks: Task[], more_tasks: number}} Selection */
/** @typedef {Selection & {agents: Agent[], frameworks: Framework[], roles: Role[], is_partial?: boolean}} Overview */

const REFRESH_MS = 1500;
const MAX_ROWS = 100;
/** An app counts as failing if its tasks have failed this often within this time, although one runs just now. */
const FAILING = { count: 3, seconds: 60 };

/** @param {Page} page */
export default async function (page) {
  const [app, task] = [page.params.get("app"), page.params.get("task")];
  if (task) await followTask(page, task);
  else await page.poll(REFRESH_MS, () => (app ? showApp(page, app) : showAll(page)));
}

const wide = (/** @type {string} */ title) => ({ title, wide: true });
const memory = (/** @type {number} */ mebibytes) => formatBytes(mebibytes * 2 ** 20);
const cores = (/** @type {number} */ count) => String(Number(count.toFixed(2)));

/** @param {Resources} resources */
function resourcesText({ cpus, mem }) {
  return [cpus && `${cores(cpus)} CPU`, mem && memory(mem)].filter(Boolean).join(" · ") || "–";
}

/** @type {[Parameters<typeof badge>[1], string[]][]} */
const TONES = [
  ["good", ["running", "connected", "done", "succeeded"]],
  ["idle", ["scheduled", "finished", "killed", "stopped", "drained", "deactivated"]],
  ["warn", ["staging", "starting", "stopping", "killing", "waiting", "disconnected", "unknown"]],
  ["warn", ["updating", "rolling_back", "rolled_back", "draining", "degraded"]],
];

/** @param {string} state */
function stateBadge(state) {
  const text = state.charAt(0).toUpperCase() + state.slice(1).replaceAll("_", " ");
  return badge(text, TONES.find(([, states]) => states.includes(state))?.[0] ?? "bad");
}

/** @param {Task} task */
function taskBadge({ state, is_stopping, is_connected, healthy }) {
  if (state !== "running") return stateBadge(state);
  if (is_connected === false) return stateBadge("unknown");
  return stateBadge(is_stopping ? "stopping" : healthy === false ? "unhealthy" : state);
}

/**
 * The newest failed task of an app whose tasks keep failing.
 * @param {App} app
 * @param {Task[]} tasks
 */
function lastFailure(app, tasks) {
  const failed = tasks.filter((task) => isOfApp(task) && task.name === app.name && task.state === "failed");
  failed.sort((a, b) => a.age_s - b.age_s);
  const recent = failed.filter((task) => task.age_s < FAILING.seconds);
  return failed.some((task) => task.is_latest) || recent.length >= FAILING.count ? failed[0] : undefined;
}

/** Other tasks belong to frameworks. @param {Task} task */
const isOfApp = (task) => task.framework === "synod";

/** @param {App} app @param {Task[]} allTasks */
function appState(app, allTasks) {
  const { is_over, tasks, instances, version, rollout } = app;
  const failure = lastFailure(app, allTasks);
  if (is_over && instances === 0) return stateBadge("stopped");
  if (is_over) return app.has_failed ? stack(stateBadge("failed"), failure?.message) : stateBadge("succeeded");
  if (app.schedule)
    return stack(stateBadge(app.schedule.is_idle ? "scheduled" : "running"), `Next: ${app.schedule.next}`);
  if (rollout && !["done", "paused"].includes(rollout.state))
    return stack(stateBadge(rollout.state), `${rollout.updated} of ${instances} ready on version ${version}`);
  if (failure) return stack(stateBadge("failing"), failure.message);
  return stateBadge(tasks < instances ? "waiting" : app.running < instances ? "degraded" : "running");
}

/** An app that has ended lacks no instance. @param {App} app */
const instancesText = (app) => (app.is_over ? "–" : `${app.running} of ${app.instances}`);

/** The reason why an update was given up. @param {Page} page @param {Rollout | null} rollout */
function setbackNotice(page, rollout) {
  const task = rollout?.failed_task;
  return h(
    "div",
    { hidden: !rollout?.reason },
    notice("warn", [
      h("p", null, `Version ${rollout?.version} was given up: ${rollout?.reason}`),
      task && h("a", { href: page.link({ task }) }, "Output of the failed task"),
    ]),
  );
}

/**
 * A table of at most `MAX_ROWS` items, with a note on the rest.
 * @template Item
 * @param {Parameters<typeof table>[0]} columns
 * @param {Item[]} items
 * @param {(item: Item) => import("/console/kit.js").Child[]} toCells
 * @param {Node} [none]
 */
function shortTable(columns, items, toCells, none, unlisted = 0) {
  const more = Math.max(items.length - MAX_ROWS, 0) + unlisted;
  return [
    table(columns, items.slice(0, MAX_ROWS).map(toCells), none),
    more > 0 && h("small", null, `And ${plural(more, "other")}.`),
  ];
}

/** @param {Page} page */
async function showAll(page) {
  /** @type {Overview} */
  const overview = await page.json("/tasks/overview");
  const { agents, apps, tasks, frameworks, roles } = overview;
  const appCells = (/** @type {App} */ app) => [
    h("a", { href: page.link({ app: app.name }) }, app.name),
    appState(app, tasks),
    app.version,
    instancesText(app),
    h("div", { class: "row end" }, appActions(page, app, "quiet")),
  ];
  const noApps = empty(
    "No apps yet",
    "Run one here, or in a terminal:",
    "synod tasks run --name hello --wait -- echo hello",
  );
  // An app that keeps failing would fill the list. Its own page has its earlier tasks.
  const current = tasks.filter((task) => !isOfApp(task) || !task.has_ended || task.is_latest);
  const liveFirst = apps.toSorted((a, b) => Number(a.is_over) - Number(b.is_over));
  page.show(
    header("Tasks", page.may("write") && button([icon("plus"), "Run an app"], () => runApp(page), "primary")),
    totals(overview),
    card("Apps", shortTable(["App", "State", wide("Version"), wide("Instances"), ""], liveFirst, appCells, noApps)),
    current.length > 0 && taskCard(page, { ...overview, tasks: current }),
    overview.is_partial
      ? notice("idle", "Agents and other users' apps need the permission ", h("code", null, "read tasks"), ".")
      : agentCard(page, agents),
    frameworks.length > 0 && frameworkCard(frameworks),
    (roles.length > 1 || frameworks.length > 0) && roleCard(roles),
  );
}

/** @param {Overview} overview */
function totals({ agents, apps, is_partial }) {
  const inApps = `in ${plural(apps.filter((app) => !app.is_over).length, "app")}`;
  // A user who may read only some apps is told nothing about agents.
  if (is_partial) return stats([["Live tasks", apps.reduce((total, app) => total + app.tasks, 0), inApps]]);

  const connected = agents.filter((agent) => agent.state === "connected");
  /** @param {"used" | "total"} part @param {"cpus" | "mem"} name */
  const sum = (part, name) => connected.reduce((total, agent) => total + (agent[part][name] ?? 0), 0);
  return stats([
    ["Live tasks", connected.reduce((total, agent) => total + agent.tasks, 0), inApps],
    ["Agents", connected.length, `of ${agents.length} connected`],
    ["CPUs reserved", cores(sum("used", "cpus")), `of ${cores(sum("total", "cpus"))}`],
    ["Memory reserved", memory(sum("used", "mem")), `of ${memory(sum("total", "mem"))}`],
  ]);
}

/** @param {Page} page @param {Selection} selection */
function taskCard(page, { tasks, more_tasks }) {
  const cells = (/** @type {Task} */ task) => [
    h("a", { class: "mono", href: page.link({ task: task.id, container: task.container }) }, task.id),
    stack(taskBadge(task), task.state !== "finished" && task.message),
    task.version ?? "–",
    task.agent_name,
    task.addresses.join(" ") || "–",
    stack(
      resourcesText(task.resources),
      task.used && `Uses ${cores(task.used.cpus ?? 0)} CPU · ${memory(task.used.mem ?? 0)}`,
    ),
    formatDuration(1000 * Math.max(task.age_s, 1)),
  ];
  const columns = [
    "Task",
    "State",
    wide("Version"),
    wide("Agent"),
    wide("Address"),
    wide("Reserved"),
    { title: "Since", numeric: true },
  ];
  return card(
    ["Tasks", h("small", null, "Open one to follow its output")],
    shortTable(columns, tasks, cells, empty("No tasks"), more_tasks),
  );
}

/** @param {Page} page @param {Agent[]} agents */
function agentCard(page, agents) {
  /** @param {Agent} agent @param {"cpus" | "mem"} name @param {(amount: number) => string} format */
  const usage = (agent, name, format) => {
    const [used, total] = [agent.used[name] ?? 0, agent.total[name] ?? 0];
    return meter(used / total, [format(used), h("span", { class: "muted" }, ` of ${format(total)}`)]);
  };
  const cells = (/** @type {Agent} */ agent) => [
    stack(h("strong", { title: agent.id }, agent.name), agent.name !== agent.hostname && agent.hostname),
    agent.mode === "active"
      ? stack(stateBadge(agent.state), agent.trouble)
      : stack(stateBadge(agent.mode), agent.progress ?? agent.state),
    usage(agent, "cpus", cores),
    usage(agent, "mem", memory),
    agent.state === "connected" ? agent.tasks : "–",
    h("div", { class: "row end" }, drainButton(page, agent)),
  ];
  const columns = [
    "Agent",
    "State",
    wide("CPUs reserved"),
    wide("Memory reserved"),
    { ...wide("Tasks"), numeric: true },
    "",
  ];
  const sorted = agents.toSorted((a, b) => a.name.localeCompare(b.name, "en", { numeric: true }));
  return card("Agents", shortTable(columns, sorted, cells, empty("No agent has registered")));
}

/** @param {Framework[]} frameworks */
function frameworkCard(frameworks) {
  const cells = (/** @type {Framework} */ { name, id, connected, roles, offers }) => [
    stack(name, id),
    stateBadge(connected ? "connected" : "disconnected"),
    roles.join(", "),
    offers,
  ];
  return card(
    "Frameworks",
    shortTable(["Framework", "State", wide("Roles"), { title: "Offers", numeric: true }], frameworks, cells),
  );
}

/** @param {Role[]} roles */
function roleCard(roles) {
  const cells = (/** @type {Role} */ { name, share, held, quota, weight }) => [
    name,
    meter(share, `${(100 * share).toFixed(1)} %`),
    resourcesText(held),
    resourcesText(quota ?? {}),
    weight,
  ];
  const columns = [
    "Role",
    "Dominant share",
    wide("Reserved or offered"),
    wide("Quota"),
    { title: "Weight", numeric: true },
  ];
  return card("Roles", shortTable(columns, roles, cells));
}

/** @param {Page} page @param {string} name */
async function showApp(page, name) {
  const query = new URLSearchParams({ name });
  /** @type {Selection} */
  const selection = await page.json(`/tasks/overview?name=${encodeURIComponent(name)}`);
  const title = crumbs([["Tasks", page.link()], [name]]);
  const [app] = selection.apps;
  if (!app) return page.show(header(title), card(null, empty("No such app")));
  /** @type {Selection & {definition: Record<string, string>, versions: Version[]}} */
  const shown = await page.json(`/tasks/show?name=${encodeURIComponent(name)}`);
  const lacksTasks = !app.is_over && !app.schedule && app.running < app.instances;
  /** @type {string[]} */
  const reasons = lacksTasks ? await page.json(`/tasks/explain?${query}`) : [];
  reasons.push(...(app.port?.failures ?? []).map((failure) => `Cannot serve ${failure}`));
  const definition = Object.entries(shown.definition).map(([key, value]) => `${key} = ${value}`);
  page.show(
    header(title, appActions(page, app)),
    card(
      null,
      facts([
        ["State", appState(app, selection.tasks)],
        ["Version", app.version],
        ["Instances", instancesText(app)],
        ["Role", app.role],
        ["Port", app.port?.number ?? "–"],
      ]),
    ),
    setbackNotice(page, app.rollout),
    h(
      "div",
      { hidden: reasons.length === 0 },
      notice(
        "warn",
        reasons.map((reason) => h("p", null, reason)),
      ),
    ),
    taskCard(page, shown),
    card("Definition", output("Definition", definition.join("\n"))),
    shown.versions.length > 0 && versionCard(shown.versions),
    hint(`synod tasks logs ${shellQuote(name)} --follow`),
  );
}

/** @param {Version[]} versions */
function versionCard(versions) {
  const cells = (/** @type {Version} */ { version, is_current, state, reason, age_s }) => [
    is_current ? `${version} (current)` : version,
    stack(stateBadge(state), reason),
    `${formatDuration(1000 * Math.max(age_s, 1))} ago`,
  ];
  return card("Versions", table(["Version", "Update", { title: "Applied", numeric: true }], versions.map(cells)));
}

/** @param {Page} page @param {string} id */
function followTask(page, id) {
  const logs = [new Log("Standard output", "stdout"), new Log("Standard error", "stderr")];
  return page.poll(1000, async () => {
    /** @type {Selection} */
    const { tasks } = await page.json(`/tasks/overview?name=${encodeURIComponent(id)}`);
    const container = page.params.get("container");
    const task = tasks.find((task) => !container || task.container === container);
    /** @type {[string, string][]} */
    const app = task && isOfApp(task) ? [[task.name, page.link({ app: task.name })]] : [];
    const title = crumbs([["Tasks", page.link()], ...app, [id]]);
    if (!task)
      return page.show(
        header(title),
        card(null, empty("No such task", "The master keeps only recent tasks that have ended.")),
      );
    await Promise.all(logs.map((log) => log.advance(page, task)));
    page.show(
      header(title),
      card(
        null,
        facts([
          ["State", stack(taskBadge(task), task.message)],
          ["Since", formatDuration(1000 * Math.max(task.age_s, 1))],
          ["Reserved", resourcesText(task.resources)],
          ["Address", task.addresses.join(" ") || "–"],
          ["Agent", task.agent_name],
        ]),
      ),
      logs.map((log) => log.card(page, task)),
      hint(`synod tasks logs ${shellQuote(id)} --follow`),
    );
  });
}

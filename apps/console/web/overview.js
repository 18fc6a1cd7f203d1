// The first page: health, nodes, charts and the doctor's findings.

import { RequestError, badge, card, chart, describe, empty, formatBytes, formatDuration, formatShort } from "./kit.js";
import { h, header, icon, meter, notice, plural, sentence, stack, stats, table } from "./kit.js";

/** @typedef {import("./monitor.js").Monitor} Monitor */
/** @typedef {import("./shell.js").Session} Session */
/** @typedef {{check: string, findings: {level: string, what: string, advice: string}[]}} Check */

const DOCTOR_INTERVAL_MS = 15_000;

/**
 * @param {import("./kit.js").Page} page
 * @param {Monitor} monitor
 * @param {Session} session
 */
export default function (page, monitor, session) {
  /** @type {Check[] | Error | null} */
  let checks = null;
  /** @type {number | null} */
  let pointer = null;
  let examined = { states: "", time: 0, isRunning: false };

  const onPoint = (/** @type {number | null} */ place) => {
    pointer = place;
    draw();
  };
  const draw = () =>
    page.show(
      header("Overview", h("small", null, "Cluster ", h("span", { class: "mono" }, session.cluster))),
      summary(monitor, checks),
      nodes(monitor),
      charts(monitor, session, { pointer, onPoint }),
      doctor(checks),
    );
  const update = async () => {
    draw();
    const states = monitor.members.map((member) => monitor.stateOf(member).text).join();
    const isDue = states !== examined.states || Date.now() - examined.time > DOCTOR_INTERVAL_MS;
    if (!isDue || examined.isRunning) return;
    examined = { states, time: Date.now(), isRunning: true };
    try {
      checks = /** @type {Check[]} */ (await page.json("/console/doctor"));
    } catch (error) {
      checks = /** @type {Error} */ (error);
    }
    examined.isRunning = false;
    draw();
  };
  monitor.addEventListener("change", update, { signal: page.signal });
  if (monitor.members.length > 0) void update();
}

/** @param {Monitor} monitor @param {Check[] | Error | null} checks */
function summary(monitor, checks) {
  const findings = Array.isArray(checks) ? checks.flatMap((check) => check.findings) : null;
  const problems = findings?.filter((finding) => finding.level === "problem").length ?? 0;
  let health = monitor.health();
  if (health.tone === "good" && problems > 0)
    health = { text: "Degraded", tone: "warn", why: "See the doctor's findings" };
  const ready = monitor.members.filter((member) => monitor.stateOf(member).tone === "good").length;
  const voters = monitor.members.filter((member) => member.seat !== "learner");
  const spare = voters.filter((member) => monitor.stateOf(member).tone === "good").length - (voters.length >> 1) - 1;
  const tolerance =
    spare > 0 ? `Survives ${plural(spare, "failure")}` : spare === 0 ? "Survives no failure" : "No majority is ready";
  const log = monitor.leader("kv");
  const warnings = (findings?.length ?? 0) - problems;
  const verdict = problems > 0 ? plural(problems, "problem") : warnings > 0 ? plural(warnings, "warning") : "All clear";
  const known = !monitor.failure;
  return stats([
    ["Cluster", h("span", { class: `toned ${health.tone}` }, health.text), health.why],
    ["Nodes ready", known ? `${ready} of ${monitor.members.length}` : "–", known && tolerance],
    ["Leader", log ? `Node ${log.leader}` : "–", log && `Term ${log.term}`],
    ["Doctor", findings ? verdict : "–", Array.isArray(checks) && plural(checks.length, "check")],
  ]);
}

/** @param {Monitor} monitor */
function nodes(monitor) {
  const rows = monitor.members.map((member) => {
    const { status, metrics } = monitor.reports.get(member.node) ?? {};
    const state = monitor.stateOf(member);
    const led = Object.keys(status?.services ?? {}).filter(
      (service) => monitor.leader(service)?.leader === member.node,
    );
    const role =
      led.length > 0
        ? h(
            "div",
            { class: "tags" },
            led.map((service) => h("span", { class: "tag" }, service)),
          )
        : "–";
    const lag = status && member.seat !== "arbiter" ? monitor.lag(status) : null;
    return [
      stack(h("strong", null, `Node ${member.node}`), [member.http, member.seat !== "voter" && ` · ${member.seat}`]),
      stack(badge(state.text, state.tone), state.why && sentence(state.why)),
      role,
      lag === null ? "–" : h("span", { class: "lag" }, lag === 0 ? "In sync" : plural(lag, "entry", "entries")),
      disk(metrics, status?.disk === "low"),
      status ? stack(formatDuration(status.uptime_ms), `v${status.version}`) : "–",
    ];
  });
  const wide = (/** @type {string} */ title) => ({ title, wide: true });
  const columns = ["Node", "State", wide("Leads"), "Lag", wide("Disk"), { ...wide("Uptime"), numeric: true }];
  const element = card(
    null,
    table(columns, rows, empty("This node is not a member yet", "It waits to be added to a cluster.")),
  );
  element.classList.add("nodes");
  return element;
}

/** @param {import("./monitor.js").Metrics | null | undefined} metrics @param {boolean} isLow */
function disk(metrics, isLow) {
  const [free, size] = [metrics?.synod_disk_free_bytes, metrics?.synod_disk_size_bytes];
  if (free === undefined) return isLow ? badge("Low", "warn") : "–";
  if (!size) return `${formatBytes(free)} free`;
  const label = [`${formatBytes(free)} free`, h("span", { class: "muted" }, ` of ${formatBytes(size)}`)];
  return meter(1 - free / size, label, isLow ? "bad" : free < size / 10 ? "warn" : "info");
}

/**
 * @param {Monitor} monitor
 * @param {Session} session
 * @param {{pointer: number | null, onPoint: (place: number | null) => void}} pointing
 */
function charts({ samples }, session, pointing) {
  const mayRead = session.permissions.some(
    ({ kind, service, prefix }) => ["read", "admin"].includes(kind) && ["cluster", "*"].includes(service) && !prefix,
  );
  if (!mayRead)
    return notice("idle", "Charts and disk space need the permission ", h("code", null, "read cluster"), ".");
  const times = samples.map((sample) => sample.time);
  /** @param {string} name @param {keyof import("./monitor.js").Sample} key */
  const series = (name, key) => ({ name, values: samples.map((sample) => sample[key]) });
  const rates = [series("Writes", "writes"), series("Reads", "reads")];
  if (session.pages.some(({ name }) => name === "store")) rates.push(series("Store calls", "store"));
  const latencies = [series("Median", "median"), series("99th percentile", "tail")];
  const waiting = "Collecting samples…";
  return h(
    "div",
    { class: "columns" },
    card(
      ["Throughput", h("small", null, "per second, with internal traffic")],
      chart({ times, series: rates, format: formatShort, whenEmpty: waiting, ...pointing }),
    ),
    card(
      ["Write latency", h("small", null, "from proposal to commit")],
      chart({
        times,
        series: latencies,
        format: formatDuration,
        whenEmpty: times.length > 0 ? "No recent writes" : waiting,
        ...pointing,
      }),
    ),
  );
}

/** @param {Check[] | Error | null} checks */
function doctor(checks) {
  const title = ["Doctor", h("small", null, "the checks of ", h("code", null, "synod doctor"))];
  if (checks === null) return card(title, h("p", { class: "muted" }, "Examining the cluster…"));
  if (checks instanceof Error) {
    const isAbsent = checks instanceof RequestError && checks.status === 404;
    return card(title, notice("idle", isAbsent ? "This program was built without the doctor." : describe(checks)));
  }
  const findings = checks.flatMap((check) => check.findings);
  findings.sort((a, b) => a.level.localeCompare(b.level));
  const notices = findings.map(({ level, what, advice }) =>
    notice(
      level === "problem" ? "bad" : "warn",
      h("p", null, h("strong", null, withCode(what))),
      h("p", null, withCode(advice)),
    ),
  );
  const passed = checks.filter((check) => check.findings.length === 0);
  const tags = passed.map(({ check }) => h("span", { class: "tag" }, icon("check"), check));
  return card(title, notices, h("div", { class: "tags", role: "group", "aria-label": "Checks that passed" }, tags));
}

/**
 * A sentence in which `backquotes` mark code.
 * @param {string} text
 */
function withCode(text) {
  return sentence(text)
    .split("`")
    .map((part, index) => (index % 2 === 1 ? h("code", null, part) : part));
}

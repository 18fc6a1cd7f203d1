// Starts the console: logs in if needed, then opens the page that the address names.
//
// A document serves one login. The console loads anew when that ends, so no page has to clean up.

import { Page, pause } from "./context.js";
import { button, card, confirmDanger, empty, failure, h, header, mayDiscard, patch, plural, skeleton } from "./kit.js";
import { toasts, unsavedFields, uploads } from "./kit.js";
import { logIn } from "./login.js";
import { Monitor } from "./monitor.js";
import nodePage from "./node.js";
import overview from "./overview.js";
import { LOGGED_OUT, request, requestJson } from "./request.js";
import { NODE, OVERVIEW, brand, connectionNotice, leaderNotice, sidebar } from "./shell.js";
import { restoreTheme } from "./theme.js";

/** @typedef {import("./shell.js").Session} Session */

/** Time for which a page may load although its service has no leader. An election takes less. */
const LEADER_WAIT_MS = 3000;

const root = h("div");

/** The page's name and parameters in an address such as `#/kv?prefix=a`. */
function route() {
  const [, name = "", query = ""] = /^#\/([^?]*)\??(.*)$/.exec(location.hash) ?? [];
  return { name, params: new URLSearchParams(query) };
}

/**
 * Runs the console until the login ends, or a user without one asks for it.
 * @param {Session} session
 * @returns {Promise<{wantsLogin: boolean}>}
 */
function run(session) {
  const ended = new AbortController();
  const { signal } = ended;
  const monitor = new Monitor(session);
  const aside = h("header", { class: "sidebar" });
  const [connection, banner] = [h("div", { role: "alert" }), h("div", { role: "status" })];
  const main = h("main", { tabindex: -1 });
  const skip = button("Skip to content", () => main.focus());
  skip.classList.add("skip");
  root.replaceChildren(
    h("div", { class: "shell" }, skip, aside, h("div", { class: "content" }, connection, banner, main)),
  );

  // All tabs share the login, and a hidden one does not poll.
  const tabs = new BroadcastChannel(`synod-${session.cluster}-${session.node}`);
  const actions = {
    logIn: async () => (await mayReload("Log in")) && ended.abort("login"),
    async logOut() {
      if (!(await mayReload("Log out"))) return;
      await request("/console/session", { method: "DELETE" });
      tabs.postMessage("logout");
      ended.abort();
    },
  };
  const followSession = async () => {
    /** @type {Session | null | undefined} */
    const current = await requestJson("/console/session").catch(() => undefined);
    // The monitor reports a node that does not answer.
    if (current === undefined) return;
    if (current?.user !== session.user) return ended.abort();
    const { permissions, writes_key_ranges, pages } = current;
    Object.assign(session, { permissions, writes_key_ranges, pages });
    drawFrame();
  };
  /** @type {string | null} */
  let shownName = null;
  const drawFrame = () => {
    patch(aside, sidebar(session, monitor, shownName, actions));
    patch(connection, connectionNotice(session, monitor) ?? leaderNotice(monitor, shownName));
    banner.hidden = Boolean(monitor.failure);
  };
  let visit = new AbortController();
  /** @returns {Promise<void>} */
  const open = (isNavigation = false) => {
    visit.abort();
    visit = new AbortController();
    const { name, params } = route();
    if (name !== shownName) main.replaceChildren(skeleton());
    shownName = name;
    banner.replaceChildren();
    drawFrame();
    const onFirstShow = () => {
      // A user who filters a list goes on typing.
      if (!isNavigation || document.activeElement?.matches("main :is(input, select)")) return;
      main.focus({ preventScroll: true });
      scrollTo(0, 0);
    };
    return show(
      new Page({ name, params, signal: visit.signal, session, main, banner, onFirstShow, reload: () => open() }),
      session,
      monitor,
    );
  };

  monitor.addEventListener("change", drawFrame, { signal });
  monitor.addEventListener("change", followSession, { signal });
  tabs.addEventListener("message", followSession, { signal });
  addEventListener(LOGGED_OUT, followSession, { signal });
  addEventListener("hashchange", async (event) => (await mayLeave(event)) && open(true), { signal });
  const hasWork = () => unsavedFields().length > 0 || uploads.size > 0;
  addEventListener("beforeunload", (event) => hasWork() && event.preventDefault(), { signal });
  void monitor.run(signal);
  void open();
  return new Promise((resolve) => {
    signal.onabort = () => {
      visit.abort();
      resolve({ wantsLogin: signal.reason === "login" });
    };
  });
}

/**
 * Asks before an edit is lost. Resolves to whether the new address may be opened.
 * @param {HashChangeEvent} event
 */
async function mayLeave({ oldURL }) {
  if (await mayDiscard()) return true;
  // The browser has changed the address already. This changes it back without an event.
  history.pushState(null, "", oldURL);
  return false;
}

/** Asks before an action that loads the console anew loses work. @param {"Log in" | "Log out"} action */
async function mayReload(action) {
  if (!(await mayDiscard())) return false;
  return (
    uploads.size === 0 || confirmDanger(`${action}, and cancel ${plural(uploads.size, "upload")}?`, action, () => {})
  );
}

/** @param {Page} page @param {Session} session @param {Monitor} monitor */
async function show(page, session, monitor) {
  const { name } = route();
  const title = [OVERVIEW, NODE, ...session.pages].find((known) => known.name === name)?.title;
  document.title = `${title ?? "Not found"} · synod`;
  for (const dialog of document.querySelectorAll("dialog")) dialog.close();
  if (!title)
    return page.show(header("Not found"), card(null, empty("No such page", "This cluster does not run that service.")));
  if (name === OVERVIEW.name) return overview(page, monitor, session);
  if (name === NODE.name) return nodePage(page, monitor);
  const showFailure = (/** @type {unknown} */ error, /** @type {() => void} */ retry) =>
    page.show(header(title), card(null, failure(error, retry)));
  const module = await import(`./pages/${name}.js`).catch(console.error);
  // A browser remembers a failed import until the document is reloaded.
  if (!module) return showFailure("this node did not deliver the page", () => location.reload());
  void reportNoLeader(page, monitor, (error) => showFailure(error, page.reload));
  try {
    await module.default(page);
  } catch (error) {
    showFailure(error, page.reload);
  }
}

/**
 * Ends the loading state of a page whose service has no leader. Its requests may be retried for half
 * a minute, and the page still appears if they succeed.
 * @param {Page} page
 * @param {Monitor} monitor
 * @param {(error: string) => void} report
 */
async function reportNoLeader(page, monitor, report) {
  for (await pause(LEADER_WAIT_MS); !page.isShown && !page.signal.aborted; await pause(LEADER_WAIT_MS)) {
    if (monitor.lacksLeader(page.name)) report(`the service ${page.name} has no leader`);
  }
}

/** Removes what the ended login has left in the page and in the tab's history, and stops its requests. */
async function forgetLogin() {
  stop();
  document.body.replaceChildren();
  document.title = "synod";
  // Addresses name keys, files and searches. A new entry after the first one deletes all later ones.
  const first = globalThis.navigation?.entries().find((entry) => entry.sameDocument);
  // The current address is replaced even if the browser refuses to go back.
  if (first) await navigation.traverseTo(first.key).finished?.catch(() => {});
  history.replaceState(null, "", "#/");
  history.pushState(null, "", "#/");
}

async function start() {
  /** @type {Session | null} */
  const session = await requestJson("/console/session");
  if (!session || (await run(session)).wantsLogin) await logIn(root);
  else await forgetLogin();
  location.reload();
}

restoreTheme();
document.body.append(root, toasts);
start().catch((error) =>
  patch(
    root,
    h(
      "main",
      { class: "login" },
      brand(),
      card(
        null,
        failure(error, () => location.reload()),
      ),
    ),
  ),
);

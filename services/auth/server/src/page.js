// The console's page for users and roles. Every change is a command for `/auth/change`, as from `synod users`.

import { button, card, confirmDanger, dialog, empty, facts, field, formatTime, h, header } from "/console/kit.js";
import { hint, icon, iconButton, inform, output, table, toDatum, toast, visible } from "/console/kit.js";

/** @typedef {import("/console/kit.js").Page} Page */
/** @typedef {{service: string, prefix: string, kind: string}} Permission */
/** @typedef {{range: {key: number[], range_end: number[]}, reads: boolean, writes: boolean}} KeyGrant */
/** @typedef {{roles: string[], has_password: boolean, tokens: {name: string, expires_s: number | null}[]}} User */
/** @typedef {{users: Record<string, User>, roles: Record<string, Permission[]>, key_grants: Record<string, KeyGrant[]>}} Listing */

const DAY_S = 86_400;
const KINDS = ["read", "read, write", "read, write, watch", "write", "watch", "admin"];
const AT_ONCE = "This takes effect at once, also for open connections.";
/** The labels name the flags of `synod users remove`, as the node's refusal does. */
const APP_CHOICES = {
  refuse: "Do not remove the user",
  keep: "Keep them, with me as their owner (--keep-apps)",
  stop: "Stop them (--stop-apps)",
};

/** @param {Page} page */
export default async function (page) {
  if (!page.hasLogin) {
    const text =
      "Without TLS, a node knows its callers only by their account or address. A secure cluster has users and roles:";
    return page.show(header("Users"), card(null, empty("This connection has no login", text, "synod up --secure")));
  }

  /** @type {Listing} */
  const listing = await page.json("/auth/list", { method: "POST" });
  const roles = Object.keys(listing.roles);
  const userRows = Object.entries(listing.users).map(([name, user]) => userCells(page, name, user, roles));
  const roleRows = roles.map((role) => roleCells(page, role, listing));
  const noRoles = empty("No roles yet", "A role is a list of permissions.", "synod roles grant shop read kv shop/");
  page.show(
    header(
      "Users",
      isAdmin(page) && button([icon("plus"), "New role"], () => grant(page, null)),
      isAdmin(page) && button([icon("plus"), "New user"], () => addUser(page, roles), "primary"),
    ),
    card(
      null,
      table(["User", "Roles", { title: "Password", wide: true }, { title: "Tokens", wide: true }, ""], userRows),
    ),
    card("Roles", table(["Role", "Permissions", ""], roleRows, noRoles)),
    hint("synod users list"),
  );
}

/** @param {Page} page */
const isAdmin = (page) => page.may("admin", "");

/** A change that the rights do not allow. */
class Refusal extends Error {}

/** @param {Page} page @param {object} command @param {string} confirmation @param {"" | "?new_role" | "?stop_apps"} query */
async function change(page, command, confirmation, query = "") {
  /** @type {{Err?: string}} */
  const answer = await page.json(`/auth/change${query}`, { json: command });
  if (answer.Err) throw new Refusal(`${answer.Err}; nothing was changed`);
  toast(confirmation);
}

/**
 * Shows the new state once a dialog has ended with a change. A reload would close an open dialog.
 * @param {Page} page
 * @param {Promise<boolean>} isChanged
 */
async function reloadAfter(page, isChanged) {
  if ((await isChanged) && !page.signal.aborted) page.reload();
}

/**
 * A button that removes something after a question.
 * @param {Page} page
 * @param {"close" | "trash"} symbol
 * @param {string} what such as "the user ann"
 * @param {object} command
 */
function removeButton(page, symbol, what, command) {
  const submit = () => change(page, command, `Removed ${what}`);
  const confirm = () => reloadAfter(page, confirmDanger(`Remove ${what}?`, "Remove", submit, h("p", null, AT_ONCE)));
  return isAdmin(page) && iconButton(symbol, `Remove ${what}`, confirm);
}

/** @param {Page} page @param {string} user */
function removeUser(page, user) {
  const submit = async (/** @type {FormData} */ data) => {
    const apps = data.get("apps");
    const remove = () =>
      change(page, { remove_user: user }, `Removed the user ${user}`, apps === "stop" ? "?stop_apps" : "");
    // The removal is tried first, because the cluster may have no tasks, or the caller no right to them.
    await remove().catch(async (error) => {
      if (apps !== "keep" || !(error instanceof Refusal)) throw error;
      await page.request("/tasks/adopt", { json: { user } });
      await remove();
    });
  };
  const options = Object.entries(APP_CHOICES).map(([value, label]) => h("option", { value }, label));
  const body = [h("p", null, AT_ONCE), field("If the user has running apps", h("select", { name: "apps" }, options))];
  return reloadAfter(
    page,
    dialog({ title: `Remove the user ${user}?`, action: "Remove", kind: "danger", submit }, body),
  );
}

/** @param {Page} page @param {string} label @param {() => Promise<unknown>} add */
function addButton(page, label, add) {
  return isAdmin(page) && iconButton("plus", label, add);
}

/** @param {import("/console/kit.js").Child[]} children */
const tag = (...children) => h("span", { class: "tag wrapping" }, ...children);
/** @param {import("/console/kit.js").Child[]} children */
const tags = (...children) => h("div", { class: "tags" }, ...children);

/** @param {Page} page @param {string} name @param {User} user @param {string[]} allRoles */
function userCells(page, name, user, allRoles) {
  const isRoot = name === "root";
  const otherRoles = allRoles.filter((role) => !user.roles.includes(role));
  const roles = user.roles.map((role) =>
    tag(role, removeButton(page, "close", `the role ${role} from ${name}`, { revoke_role: [name, role] })),
  );
  const tokenTag = (/** @type {User["tokens"][number]} */ { name: token, expires_s }) =>
    tag(
      expires_s === null ? token : `${token}, until ${formatTime(1000 * expires_s)}`,
      removeButton(page, "close", `the token ${token} of ${name}`, { remove_token: [name, token] }),
    );
  const setButton = () => button(user.has_password ? "Change" : "Set", () => setPassword(page, name), "quiet");
  const passwordCell = () =>
    h("div", { class: "row" }, user.has_password ? "Yes" : "None", isAdmin(page) && setButton());
  const remove = iconButton("trash", `Remove the user ${name}`, () => removeUser(page, name));
  const tokenCell = () =>
    tags(
      user.tokens.map(tokenTag),
      addButton(page, `New token for ${name}`, () => addToken(page, name)),
    );
  return [
    h("strong", null, name),
    [
      isRoot
        ? h("span", { class: "muted" }, "May do everything")
        : tags(
            roles,
            otherRoles.length > 0 && addButton(page, `Give ${name} a role`, () => giveRole(page, name, otherRoles)),
          ),
      h(
        "div",
        { class: "narrow" },
        facts([
          ["Password", passwordCell()],
          ["Tokens", tokenCell()],
        ]),
      ),
    ],
    passwordCell(),
    tokenCell(),
    h("div", { class: "row end" }, !isRoot && isAdmin(page) && remove),
  ];
}

/** @param {Page} page @param {string} role @param {Listing} listing */
function roleCells(page, role, { roles, key_grants }) {
  const permissions = (roles[role] ?? []).map((permission) => {
    const text = `${permission.kind} on ${permission.service} ${visible(permission.prefix)}`.trim();
    return tag(text, removeButton(page, "close", `${text} from ${role}`, { revoke: [role, [permission]] }));
  });
  const ranges = new Map(Object.entries(key_grants)).get(role) ?? [];
  return [
    h("strong", null, role),
    tags(
      permissions,
      ranges.map(rangeTag),
      addButton(page, `Grant ${role} a permission`, () => grant(page, role)),
    ),
    h("div", { class: "row end" }, removeButton(page, "trash", `the role ${role}`, { remove_role: role })),
  ];
}

/** A right that was granted through the etcd API, and can be revoked only there. @param {KeyGrant} grant */
function rangeTag({ range, reads, writes }) {
  const [start, end] = [range.key, range.range_end].map((bytes) => visible(toDatum(Uint8Array.from(bytes))));
  const kinds = [reads && "read", writes && "write"].filter(Boolean).join(", ");
  // In etcd, an end of one zero byte stands for all later keys.
  const keys = end === "" ? start : end === "\\x00" ? `from ${start} on` : `from ${start} to ${end}`;
  return tag(`${kinds} on kv ${keys} (etcd)`);
}

/** @param {string} name @param {Record<string, string | number | boolean>} attributes */
function input(name, attributes = {}) {
  return h("input", { name, required: true, autocomplete: "off", autocapitalize: "off", ...attributes });
}

/** @param {string} name @param {string[]} options */
function select(name, options) {
  return h(
    "select",
    { name },
    options.map((value) => h("option", { value }, value || "None")),
  );
}

/** @param {boolean} required */
const passwordInput = (required) => input("password", { type: "password", autocomplete: "new-password", required });

/**
 * Has the node hash the typed password. Null if none was typed.
 * @param {Page} page
 * @param {FormData} data
 */
async function hashPassword(page, data) {
  const password = data.get("password");
  return password ? page.json("/auth/secret", { json: { password } }) : null;
}

/** @param {Page} page @param {string[]} roles */
function addUser(page, roles) {
  const submit = async (/** @type {FormData} */ data) => {
    const user = data.get("user");
    const key = [...crypto.getRandomValues(new Uint8Array(32))];
    const password = await hashPassword(page, data);
    await change(
      page,
      { add_user: { user, roles: data.getAll("role").filter(Boolean), password, key } },
      `Added ${user}`,
    );
  };
  const fields = [
    field("Name", input("user")),
    field("Role", select("role", ["", ...roles])),
    field("Password", passwordInput(false), "Without one, the user needs a token or a certificate."),
  ];
  return reloadAfter(page, dialog({ title: "New user", action: "Create", submit }, fields));
}

/** @param {Page} page @param {string} user */
function setPassword(page, user) {
  const submit = async (/** @type {FormData} */ data) =>
    change(page, { set_password: [user, await hashPassword(page, data)] }, `Set the password of ${user}`);
  const password = field("Password", passwordInput(true), "Logins with the old password end.");
  return reloadAfter(page, dialog({ title: `Set the password of ${user}`, action: "Set", submit }, password));
}

/** @param {Page} page @param {string} user @param {string[]} roles */
function giveRole(page, user, roles) {
  const submit = (/** @type {FormData} */ data) =>
    change(page, { grant_role: [user, data.get("role")] }, `${user} has the role ${data.get("role")}`);
  const role = field("Role", select("role", roles));
  return reloadAfter(page, dialog({ title: `Give ${user} a role`, action: "Give", submit }, role));
}

/** @param {Page} page @param {string} user */
async function addToken(page, user) {
  let token = "";
  const submit = async (/** @type {FormData} */ data) => {
    /** @type {{token: string, digest: number[]}} */
    const secret = await page.json("/auth/secret", { json: "token" });
    const days = Number(data.get("days"));
    const expires_s = days > 0 ? Math.floor(Date.now() / 1000) + days * DAY_S : null;
    await change(
      page,
      { add_token: { user, name: data.get("name"), digest: secret.digest, expires_s } },
      "Token created",
    );
    token = secret.token;
  };
  const days = input("days", { type: "number", min: 1, max: 36_500, required: false });
  const fields = [field("Name", input("name")), field("Days of validity", days, "Empty means until it is removed.")];
  if (!(await dialog({ title: `New token for ${user}`, action: "Create", submit }, fields))) return;

  const warning = h("p", null, "Copy it now. It cannot be shown again.");
  await inform(`The token of ${user}`, warning, output("Token", token));
  if (!page.signal.aborted) page.reload();
}

/** @param {Page} page @param {string | null} role null for a new one, which its first permission creates */
function grant(page, role) {
  const submit = (/** @type {FormData} */ data) => {
    const [name, service] = [role ?? data.get("role"), String(data.get("service"))];
    const prefix = String(data.get("prefix"));
    const permissions = String(data.get("kinds"))
      .split(", ")
      .map((kind) => ({ kind, service, prefix }));
    return change(page, { grant: [name, permissions] }, `Granted to ${name}`, role === null ? "?new_role" : "");
  };
  const fields = [
    role === null && field("Name", input("role")),
    field("Permission", select("kinds", KINDS)),
    field("Service", input("service"), "Such as kv, fs, tasks or cluster; * for all."),
    field("Prefix", input("prefix", { class: "mono", required: false }), "Empty means the whole service."),
  ];
  const title = role === null ? "New role" : `Grant ${role} a permission`;
  return reloadAfter(page, dialog({ title, action: "Grant", submit }, fields));
}

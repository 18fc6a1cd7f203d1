// The login form of a secure cluster.

import { button, card, command, field, form, h, notice, patch, submitButton } from "./kit.js";
import { request } from "./request.js";
import { brand } from "./shell.js";

/**
 * Shows the form in `root`, and resolves once the user has logged in.
 * @param {HTMLElement} root
 * @returns {Promise<void>}
 */
export function logIn(root) {
  document.title = "Log in · synod";
  return new Promise((resolve) => {
    const submit = async (/** @type {FormData} */ data) => {
      await request("/console/session", { json: Object.fromEntries(data) });
      resolve();
    };
    /** @param {boolean} usesToken @param {string} [problem] */
    const draw = (usesToken, problem) => {
      const switchMethod = () => {
        draw(!usesToken);
        root.querySelector("input")?.focus();
      };
      const body = form(
        { key: String(usesToken), submit, report: (message) => draw(usesToken, message) },
        h("h1", null, "Log in to this cluster"),
        inputs(usesToken),
        h("div", { role: "alert", hidden: !problem }, problem && notice("bad", problem)),
        submitButton("Log in"),
        button(usesToken ? "Use a password instead" : "Use a token instead", switchMethod, "quiet"),
      );
      const help = usesToken
        ? [h("small", null, "An administrator creates a token with"), command("synod users token root console")]
        : [h("small", null, "No password yet? An administrator sets one with"), command("synod users password root")];
      patch(root, h("main", { class: "login" }, brand(), card(null, body), h("aside", null, help)));
    };
    draw(false);
    root.querySelector("input")?.focus();
  });
}

/** @param {boolean} usesToken */
function inputs(usesToken) {
  if (usesToken)
    return field("Token", h("input", { name: "token", type: "password", required: true, autocomplete: "off" }));
  return [
    field("User", h("input", { name: "user", required: true, autocomplete: "username", autocapitalize: "off" })),
    field(
      "Password",
      h("input", { name: "password", type: "password", required: true, autocomplete: "current-password" }),
    ),
  ];
}

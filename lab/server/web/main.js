// The entry point. The URL's fragment selects the start page or a run.

import { fromFragment, restoreAddress } from "./address.js";
import { home, topBar } from "./home.js";
import { describe, h, notice, patch, restoreTheme, skeleton, toasts } from "./kit.js";
import { Simulator } from "./simulator.js";
import { Workbench } from "./workbench.js";

const root = h("div", { class: "lab", "aria-busy": "true" }, skeleton());
const simulator = new Simulator(document.documentElement.dataset.module);
/** @type {import("./frame.js").System[]} */
let systems = [];
/** @type {Workbench | null} */
let workbench = null;

/** @param {import("./kit.js").Child} problem */
function showHome(problem) {
  document.title = "synod lab";
  root.replaceChildren();
  patch(root, topBar(), home(systems, problem));
  root.removeAttribute("aria-busy");
}

async function route() {
  const commands = fromFragment(location.hash);
  root.setAttribute("aria-busy", "true");
  await workbench?.close();
  workbench = null;
  try {
    if (systems.length === 0) systems = await simulator.systems();
    if (!commands) return showHome(null);
    const frame = await simulator.send(commands);
    // The user has followed another link meanwhile, which this run must not overwrite.
    if (fromFragment(location.hash) !== commands) return;
    workbench = new Workbench(root, systems, simulator, frame);
    scrollTo(0, 0);
  } catch (error) {
    showHome(
      notice(
        "bad",
        h(
          "strong",
          { role: "alert" },
          systems.length > 0 ? "This link could not be opened. " : "The lab could not start. ",
        ),
        describe(error),
      ),
    );
  }
}

restoreTheme();
restoreAddress();
document.body.append(root, toasts);
let routing = route();
addEventListener("hashchange", () => {
  routing = routing.then(route);
});

// Shows the source file of the system that the URL's query names.

import { describe, h, notice, restoreTheme } from "../kit.js";
import { SOURCES } from "./paths.js";

async function source() {
  const system = location.search.slice(1);
  const path = SOURCES.get(system);
  const response = path && (await fetch(`${system}.txt`));
  if (!response || !response.ok) throw new Error("The lab has no source of this system.");
  document.title = `${path} · synod lab`;
  const rest = h("p", { class: "muted" }, "The rest of the code is beside this file in synod's sources.");
  return [h("h1", null, path), rest, h("pre", null, await response.text())];
}

restoreTheme();
const content = await source().catch((error) => notice("bad", describe(error)));
document.body.append(h("main", { class: "lab source" }, content));

// The choice between light and dark.

import { iconButton } from "./components.js";

const THEME_KEY = "synod-theme";

export function themeButton() {
  return iconButton("theme", "Switch between light and dark", toggleTheme);
}

/** Applies the theme that the user chose, if any. A browser may forbid storage. */
export function restoreTheme() {
  try {
    document.documentElement.dataset.theme = localStorage.getItem(THEME_KEY) ?? "";
  } catch {
    // The system's theme applies.
  }
}

/** Switching back to the system's theme follows the system again. */
function toggleTheme() {
  const { dataset } = document.documentElement;
  const system = matchMedia("(prefers-color-scheme: dark)").matches ? "dark" : "light";
  const next = (dataset.theme || system) === "dark" ? "light" : "dark";
  dataset.theme = next === system ? "" : next;
  localStorage.setItem(THEME_KEY, dataset.theme);
}

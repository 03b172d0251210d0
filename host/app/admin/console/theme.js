// The colour theme. It follows the system until the user chooses one.

const THEME_KEY = "weir.theme";
const { dataset } = document.documentElement;

export function restoreTheme() {
  dataset.theme = localStorage.getItem(THEME_KEY) ?? "";
}

export function switchTheme() {
  const system = matchMedia("(prefers-color-scheme: dark)").matches ? "dark" : "light";
  const next = (dataset.theme || system) === "dark" ? "light" : "dark";
  localStorage.setItem(THEME_KEY, next === system ? "" : next);
  restoreTheme();
}

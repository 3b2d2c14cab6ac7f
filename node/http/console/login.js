// Signing in to a gateway that runs with `--login`.

import { setToken } from "./api.js";
import { el, failure, prose } from "./dom.js";

/**
 * Starts the console again, with this token or without one.
 * @param {string | null} token
 */
function restart(token) {
  setToken(token);
  location.reload();
}

/**
 * Makes the form that takes a token.
 * @param {unknown} refusal Why the last token was refused, or null if there was none.
 */
export function signInForm(refusal) {
  // A header can contain only ASCII.
  const token = el("input", { type: "password", required: true, pattern: "\\s*[!-~]+\\s*", autocomplete: "off" });
  /** @param {Event} event */
  const onsubmit = (event) => {
    event.preventDefault();
    restart(token.value.trim());
  };
  const about = "Your token decides what you see and may do. This tab keeps it until you sign out or close the tab.";
  return el(
    "form",
    { class: "card sign-in", "aria-label": "Sign in", onsubmit },
    el("h1", null, "Sign in"),
    el("p", { class: "about" }, about),
    refusal !== null && failure(refusal),
    el("label", null, "Token", token),
    el("div", { class: "row" }, el("button", { class: "primary" }, "Sign in")),
    el("small", null, prose("An operator creates one with `ringhold http token create --name YOU --role observe`.")),
  );
}

export function signOutButton() {
  return el("button", { onclick: () => restart(null) }, "Sign out");
}

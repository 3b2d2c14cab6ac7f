// The frame of the console: shows the view that the address names, and reports when the cluster does not answer.
//
// A view is `show(root, parts, signal)`. It fills `root`, and stops its work when `signal` aborts. `parts` are the
// decoded segments of the address after the first: `#/actors/account/alice` gives `["account", "alice"]`.

import * as actor from "./actor.js";
import * as actors from "./actors.js";
import { ApiError, get, hasToken, poll, setToken } from "./api.js";
import * as cluster from "./cluster.js";
import { el, failure, fill, prose } from "./dom.js";
import * as events from "./events.js";
import { time } from "./format.js";
import { signInForm, signOutButton } from "./login.js";
import * as messages from "./messages.js";
import * as node from "./node.js";
import * as operate from "./operate.js";
import * as program from "./program.js";
import { recordOwners } from "./shards.js";
import * as trace from "./trace.js";

/** @typedef {import("./cluster.js").Cluster} Cluster */
/** @typedef {{show: (root: HTMLElement, parts: string[], signal: AbortSignal) => unknown}} View */

const ROLES = ["observe", "use", "operate"];
const ANSWER_WITHIN_MS = 8000;
const TENANT_ITEM = `tenant ${location.pathname}`;

/** The latest answer of the cluster. No view is shown before the first. */
export const session = {
  you: /** @type {Cluster["you"]} */ ({ role: "observe", tenant: "default" }),
  cluster: /** @type {Cluster | null} */ (null),
  /** The other tenant whose actors an operator has chosen to see; empty for the own one. */
  tenant: sessionStorage.getItem(TENANT_ITEM) ?? "",
};

const answers = new EventTarget();
let answeredUs = 0;
let silentSinceUs = 0;
let leave = new AbortController();

/**
 * Tells whether the console's certificate has `role` or a higher one.
 * @param {"use" | "operate"} role
 */
export function may(role) {
  return ROLES.indexOf(session.you.role) >= ROLES.indexOf(role);
}

/**
 * Makes the parameters of a request about the actors of the chosen tenant.
 * @param {Record<string, string>} parameters
 */
export function ofTenant(parameters = {}) {
  return new URLSearchParams(session.tenant ? { ...parameters, tenant: session.tenant } : parameters);
}

/**
 * Calls `draw` with the latest answer of the cluster and with each later one, until `signal` aborts.
 * @param {AbortSignal} signal
 * @param {(cluster: Cluster) => void} draw
 */
export function watchCluster(signal, draw) {
  const call = () => session.cluster && draw(session.cluster);
  answers.addEventListener("answer", call, { signal });
  call();
}

/** @param {string} id */
function part(id) {
  return /** @type {HTMLElement} */ (document.getElementById(id));
}

/**
 * Asks for the cluster's state, and shows or removes the banner.
 * @param {AbortSignal} signal
 */
async function refresh(signal) {
  /** @type {Cluster} */
  let answer;
  const askedUs = Date.now() * 1000;
  try {
    answer = await get("/console/cluster", AbortSignal.any([signal, AbortSignal.timeout(ANSWER_WITHIN_MS)]));
  } catch (error) {
    if (signal.aborted) return;
    if (error instanceof ApiError && error.status === 401) return showSignIn(error);
    silentSinceUs ||= askedUs;
    showSilence(error);
    return;
  }
  answeredUs = Date.now() * 1000;
  silentSinceUs = 0;
  session.cluster = answer;
  session.you = answer.you;
  if (!answer.other_tenants.includes(session.tenant)) session.tenant = "";
  recordOwners(answer, answeredUs);
  events.recordEvents(answer, answeredUs);
  // The page Cluster leads with the outage itself.
  const isOverview = /^#?\/?$/.test(location.hash);
  const outage = answer.outage &&
    !isOverview && [el("b", null, `${answer.outage.what}. `), prose(answer.outage.remedy)];
  fill(part("banner"), outage && el("p", { class: "notice error" }, outage));
  document.body.classList.remove("stale");
  const { role, tenant } = answer.you;
  const holder = hasToken() && [el("bdi", null, answer.holder), " · "];
  fill(part("you"), answer.name && [el("b", null, answer.name), " · "], holder, `role ${role} · tenant ${tenant}`);
  fill(part("choices"), answer.other_tenants.length > 0 && tenantChoice(answer), hasToken() && signOutButton());
  answers.dispatchEvent(new Event("answer"));
}

/** @param {Cluster} cluster */
function tenantChoice({ you, other_tenants: others }) {
  /** @param {Event} event */
  const onchange = (event) => {
    session.tenant = /** @type {HTMLSelectElement} */ (event.currentTarget).value;
    sessionStorage.setItem(TENANT_ITEM, session.tenant);
    route();
  };
  const options = ["", ...others].map((value) =>
    el("option", { value, "data-key": value, selected: value === session.tenant }, `Actors of ${value || you.tenant}`),
  );
  return el("select", { "aria-label": "Tenant whose actors are shown", onchange }, options);
}

/**
 * Replaces everything that the last token has shown.
 * @param {ApiError} refusal
 */
function showSignIn(refusal) {
  leave.abort();
  session.cluster = null;
  document.body.classList.remove("stale");
  for (const id of ["banner", "you", "choices"]) fill(part(id));
  part("main").replaceChildren(signInForm(hasToken() ? refusal : null));
  setToken(null);
}

/** @param {unknown} error */
function showSilence(error) {
  const reason = error instanceof ApiError && error.status !== 0 ? error.text : null;
  const what = error instanceof ApiError && error.status === 0 ? "`ringhold http`" : "The cluster";
  const isRefused = error instanceof ApiError && error.details.code === "certificate";
  const verb = isRefused ? "refuses the console's certificate" : "does not answer";
  const headline = el("b", null, prose(`${what} ${verb}, since ${time(silentSinceUs)}.`));
  const old = answeredUs ? ` The data below is old: it is from ${time(answeredUs)}.` : null;
  const remedy = what === "The cluster" ? " No actor can be reached. Restart the nodes" : " Restart it";
  const why = reason ? el("small", null, prose(reason)) : null;
  fill(
    part("banner"),
    el(
      "p",
      { class: "notice error" },
      headline,
      isRefused ? " Issue another one." : `${remedy}, or check the network.`,
      old,
      " This page keeps trying.",
      why,
    ),
  );
  document.body.classList.add("stale");
}

/**
 * Finds the view for the segments of an address.
 * @param {string} page
 * @param {string[]} parts
 * @returns {View}
 */
function viewOf(page, parts) {
  if (page === "") return cluster;
  if (page === "actors") return parts.length < 2 ? actors : actor;
  if (page === "messages") return parts[0] === "traces" && parts[1] ? trace : messages;
  if (page === "nodes") return node;
  if (page === "program") return program;
  if (page === "events") return events;
  if (page === "operate") return operate;
  throw new Error(`The console has no page “${page}”. Choose one above.`);
}

/** Ends the present view and starts the one that the address names. */
async function route() {
  leave.abort();
  leave = new AbortController();
  const { signal } = leave;
  const [page, ...segments] = location.hash.replace(/^#\/?/, "").split("?")[0].split("/");
  document.title = "Ringhold";
  for (const link of document.querySelectorAll("header nav a")) {
    link.ariaCurrent = link.getAttribute("href") === `#/${page}` ? "page" : null;
    if (link.ariaCurrent) document.title = `${link.textContent} · Ringhold`;
  }
  const root = el("div", { class: "view" });
  part("main").replaceChildren(root);
  poll(signal, page === "" ? 1000 : 3000, () => refresh(signal));
  if (!session.cluster) await new Promise((resume) => answers.addEventListener("answer", resume, { signal }));
  try {
    const parts = segments.map(decodeURIComponent);
    await viewOf(page, parts).show(root, parts, signal);
  } catch (error) {
    root.append(failure(error));
  }
}

part("skip").addEventListener("click", (event) => {
  event.preventDefault();
  part("main").focus();
});
addEventListener("hashchange", () => {
  route();
  part("main").focus({ preventScroll: true });
  scrollTo(0, 0);
});
route();

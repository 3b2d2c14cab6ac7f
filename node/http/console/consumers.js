// The consumers of events, and how far each is behind.

import { get } from "./api.js";
import { el, prose, section, table } from "./dom.js";
import { count, duration, time } from "./format.js";
import { live } from "./live.js";
import { session } from "./main.js";

/** @typedef {{unacknowledged: number, lag_us: number, partial: boolean}} Backlog */
/** @typedef {Backlog & {type: string, name: string, opened_us: number, ready: boolean}} Consumer */

/** The threshold of the alert `RingholdConsumerLags`. */
const LAG_WARNING_US = 300e6;
const NONE = "None. Events without a consumer are stored up to a quota. `ringhold events create` adds a consumer.";

/** @param {Consumer} consumer */
function lag({ unacknowledged, lag_us }) {
  const text = duration(unacknowledged > 0 ? lag_us : null);
  return lag_us > LAG_WARNING_US ? el("span", { class: "badge warning" }, `${text} behind`) : text;
}

/** @param {Consumer} consumer */
function lastOpened({ ready, opened_us }) {
  return ready ? time(opened_us) : el("span", { class: "badge warning" }, "incomplete: open it again");
}

/** @param {Consumer[]} consumers */
function consumerTable(consumers) {
  if (consumers.length === 0) return el("p", { class: "empty" }, prose(NONE));
  return table(
    [
      {
        title: "Consumer",
        cell: ({ name, type }) => [el("bdi", { class: "value" }, name), el("small", null, `of ${type}`)],
      },
      { title: "Lag", numeric: true, cell: lag },
      { title: "Unacknowledged", numeric: true, cell: (consumer) => count(consumer.unacknowledged) },
      { title: "Last opened", numeric: true, cell: lastOpened },
    ],
    consumers,
    { caption: "Event consumers", key: ({ type, name }) => `${type} ${name}` },
  );
}

/** @param {AbortSignal} signal */
export function eventConsumers(signal) {
  const list = live(signal, 10000, async (signal) => {
    /** @type {Consumer[]} */
    const consumers = await get("/events", signal);
    const isPartial = consumers.some(({ partial }) => partial);
    return [
      isPartial && el("p", { class: "notice warning" }, "Some shards are unavailable and are not counted."),
      consumerTable(consumers),
    ];
  });
  const about = "Readers of the events that actors emit. The lag is the age of the oldest unacknowledged event.";
  // `/events` has no parameter for another tenant.
  const own = `These belong to your own tenant, ${session.you.tenant}. `;
  const other = prose(`\`ringhold events list --tenant ${session.tenant}\` lists those of the chosen one.`);
  return section(
    "Event consumers",
    about,
    session.tenant !== "" && el("p", { class: "notice" }, own, other),
    list.element,
  );
}

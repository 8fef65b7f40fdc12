// A card for each bucket that has an origin: what the cache has saved, and the state of each node.

import { attach, change, isShared, placeOf, ruleText } from "../cache/settings.js";
import { actionsOf, unpinButton } from "../cache/steering.js";
import { $, badge, button, h, patch, rowList } from "../dom.js";
import { counted, duration, moment, number, size } from "../format.js";
import { linkTo } from "../objects/listing.js";
import { admin, ifRefused, inParallel, send, sleep } from "../requests.js";

const REFRESH_MS = 3000;
const STATUS_CONCURRENCY = 3;
const TRANSFERS = { attach: "Shipping its objects", move: "Moving its objects" };
const COLUMNS = { Node: "", Cached: "number", "All buckets": "number wide", Reads: "number wide", State: "" };

let refreshes = 0;

// The configuration defines the default origin, and its reads and bodies are not counted.
const isDefault = (origin) => origin.scope === "all";
const percent = (ratio) => `${number(100 * ratio)}%`;
const statusOf = (bucket) => send(admin("GET", `/buckets/${bucket}/cache`, {}, ["origin", "status", bucket]));

export async function start() {
  $("attach").onclick = () => attach(refresh);
  await refresh();
  watch();
}

async function watch() {
  const report = (error) => patch($("outdated"), `This page is out of date. ${error.message}`);
  for (;;) {
    await sleep(REFRESH_MS);
    if (!document.hidden) await refresh().catch(report);
  }
}

async function refresh() {
  const own = ++refreshes;
  const attachments = await send(admin("GET", "/origins", {}, ["origin", "list"]));
  await inParallel(attachments, STATUS_CONCURRENCY, async (each) => {
    each.status = await statusOf(each.bucket).catch(ifRefused([404, 409], null)); // it has just been detached
  });
  if (own !== refreshes) return;
  const statuses = attachments.flatMap(({ status }) => status ?? []);
  const cards = statuses.filter(({ origin }) => !isDefault(origin)).map(card);
  const defaults = statuses.filter(({ origin }) => isDefault(origin)).map(card);
  const none = h("p.card.hint", "No bucket has an origin of its own. Attach one to serve a cloud bucket through this cluster.");
  patch($("origins"), [...(cards.length ? cards : [none]), ...defaults]);
  patch($("outdated"));
}

function card(status) {
  const { bucket, origin } = status;
  const offered = actionsOf(origin);
  const actions = Object.entries(isDefault(origin) ? { Flush: offered.Flush } : { Change: change, ...offered });
  const title = isDefault(origin) ? "Default origin" : h("a", { href: linkTo(bucket) }, bucket);
  const pins = status.pins.map((pin) => [pinState(bucket, pin), unpinButton(bucket, pin.prefix, refresh)]);
  return h(
    "section.card.stack.origin",
    { "aria-label": bucket },
    h(
      "div.title",
      h("div", h("h2", title), h("p.hint", placeOf(origin))),
      h(
        "span.buttons",
        actions.map(([label, act]) => button(label, () => act(status, refresh), "small")),
      ),
    ),
    h("div.buttons", settings(origin)),
    h(
      "ul.notice.warn",
      notices(status).map((text) => h("li", text)),
    ),
    h("dl.tiles", figures(status)),
    status.shipping && h("p.hint", `Shipping: ${status.shipping.summary}`),
    status.fetching && h("p.hint", `Fetching for pins: ${status.fetching.summary}`),
    nodeTable(status),
    rowList(pins),
  );
}

function pinState(bucket, pin) {
  const facts = [
    `${counted(pin.objects, "object")}, ${size(pin.size_bytes)}`,
    pin.missing_objects && `${number(pin.missing_objects)} missing (${size(pin.missing_bytes)})`,
    pin.copies === 1 ? "1 copy" : `${pin.copies} copies`,
    `compared with the origin every ${duration(pin.interval_s)}${pin.compared_ms ? `, last on ${moment(pin.compared_ms)}` : ""}`,
  ];
  return h(
    "div",
    h("p", pin.is_ready ? badge("ready", "good") : badge("not ready", "bad"), ` Pinned: ${bucket}/${pin.prefix}`),
    h("p.hint", facts.filter(Boolean).join("; ")),
    pin.reasons.map((reason) => h("p.hint", reason)),
  );
}

function settings(origin) {
  const texts = [
    (origin.mode ?? "shared").replace("_", "-").replace("none", "on demand"),
    ...(origin.rules ?? []).map(ruleText),
    origin.is_read_only && "read-only",
    isShared(origin) && `TTL ${duration(origin.ttl_s ?? 60)}`,
    isShared(origin) && origin.serves_stale && "stale reads in outages",
    origin.download_bytes_per_s && `${size(origin.download_bytes_per_s)}/s down`,
    origin.upload_bytes_per_s && `${size(origin.upload_bytes_per_s)}/s up`,
  ];
  return texts.filter(Boolean).map((text) => badge(text));
}

const quarantined = (nodes) => Object.entries(Object.assign({}, ...Object.values(nodes).map(({ lag }) => lag?.quarantined)));

function notices({ origin, transfer, nodes, pins, shipping }) {
  const isUnchecked = origin.scope === "all" && (origin.is_tested === false || Boolean(origin.ignored_conditions?.length));
  const risk = (origin.accepts_ignored_conditions || isUnchecked) && "A late request may replace or delete a newer object there.";
  const consequence = isShared(origin) ? "Requests with these conditions get 501." : risk;
  const done = `${counted(transfer?.objects ?? 0, "object")}, ${size(transfer?.size_bytes ?? 0)} so far`;
  return [
    origin.transfer && `${TRANSFERS[origin.transfer] ?? "Detaching"}: ${done}. ${transfer?.trouble ?? ""}`,
    ...Object.entries(transfer?.failed ?? {}).map((pair) => pair.join(": ")),
    ...quarantined(nodes).map(([path, reason]) => `${path} is not shipped: ${reason}`),
    quarantined(nodes).length && "To resolve a conflict: amberio origin keep-ours PATH, or take-theirs PATH.",
    shipping?.warning && `Shipping is falling behind: ${shipping.warning}.`,
    pins[0]?.warning && `Even below a pin, ${pins[0].warning}.`,
    consequence && origin.ignored_conditions?.length && `The origin does not check ${origin.ignored_conditions.join(", ")}. ${consequence}`,
  ].filter(Boolean);
}

function figures(status) {
  const tile = (name, figure, hint) => h("div", h("dt", name), h("dd.figure", figure), h("dd.hint", hint));
  const reports = Object.values(status.nodes);
  const most = (field) => Math.max(0, ...reports.map(({ lag }) => lag?.[field] ?? 0));
  const idle = quarantined(status.nodes).length ? ["Blocked", "some objects are not shipped"] : ["Up to date", "no change is waiting"];
  const lag = most("pending")
    ? [`${duration(most("oldest_s"))} behind`, `up to ${counted(most("pending"), "change")}, ${size(most("pending_bytes"))} on a node`]
    : idle;
  if (isDefault(status.origin)) return [tile("Lag", ...lag)];
  return [
    status.hit_ratio == null
      ? tile("Hit ratio", "–", "no reads yet")
      : tile("Hit ratio", percent(status.hit_ratio), `${percent(status.byte_hit_ratio ?? 0)} of bytes`),
    tile("Saved", size(status.saved_bytes), `and ${counted(status.saved_requests, "request")}`),
    tile("Cached", size(status.cached_bytes), `${size(status.pinned_bytes)} pinned`),
    isShared(status.origin) ? tile("Lag", "None", "writes go to the origin first") : tile("Lag", ...lag),
  ];
}

const fenceTrouble = (lag) => lag?.fenced || (lag?.is_fence_unchecked && "unchecked, so this site may have been replaced");

function nodeTable({ bucket, origin, nodes, silent }) {
  const rows = Object.entries(nodes).map(([node, its]) => [
    node,
    isDefault(origin) ? "–" : size(its.usage.cached_bytes),
    `${size(its.used_bytes)} of ${size(its.limit_bytes)}`,
    isDefault(origin) ? "–" : number(its.traffic.reads),
    state({
      origin: its.traffic.trouble,
      disk: its.disk_trouble,
      "event queue": its.queue_trouble,
      writes: its.lag?.throttled,
      fence: fenceTrouble(its.lag),
    }),
  ]);
  rows.push(...Object.entries(silent).map(([node, reason]) => [node, "–", "–", "–", state({ "no answer": reason })]));
  const classes = Object.values(COLUMNS);
  const row = (tag, cells) => h("tr", ...cells.map((cell, at) => h(tag, { class: classes[at] }, cell)));
  return h(
    "table",
    { "aria-label": `Nodes that cache ${bucket}` },
    h("thead", row("th", Object.keys(COLUMNS))),
    h("tbody", ...rows.map((cells) => row("td", cells))),
  );
}

function state(troubles) {
  const found = Object.entries(troubles).filter(([, reason]) => reason);
  return found.length ? found.map(([what, reason]) => h("p", badge(what, "bad"), ` ${reason}`)) : badge("ok", "good");
}

// The cluster's health, live graphs of its traffic, and a map of racks, nodes and disks.

import { lineChart } from "../charts.js";
import { ask } from "../dialogs.js";
import { $, badge, facts, h, meter, patch, toast } from "../dom.js";
import { counted, duration, number, size, sum } from "../format.js";
import { admin, ifRefused, listen, send, sleep } from "../requests.js";

const POINTS_MAX = 150;
const RECONNECT_MS = 1000;
const EXPOSURE_MS = 10000;
const TONES = { healthy: "good", degraded: "warn", draining: "warn" };
const CHARTS = [
  ["Requests", (rates) => rates.requests, (value) => `${number(value)}/s`],
  ["Throughput", (rates) => rates.received_bytes + rates.sent_bytes, (value) => `${size(value)}/s`],
  ["Mean latency", (rates) => (1000 * rates.total_s) / (rates.requests || 1), (value) => `${number(value)} ms`],
  ["Server errors", (rates) => rates.errors, (value) => `${number(value)}/s`],
];

const points = [];
let cluster;

const toneOf = (status) => TONES[status] ?? "bad";
const reachable = () => cluster.nodes.filter((node) => node.report);
const onEach = (what, amberio) => reachable().map(({ node }) => admin("POST", `/nodes/${node}/${what}`, {}, amberio));

export async function start() {
  update(await send(admin("GET", "/cluster", {}, ["cluster", "status"])));
  $("heal").onclick = heal;
  $("reload").onclick = reload;
  watch();
  watchExposure();
}

async function watchExposure() {
  for (;;) {
    try {
      if (!document.hidden) showExposure(await send(admin("GET", "/recovery", {}, ["cluster", "status"])));
    } catch (error) {
      patch($("exposure"), h("p.hint", "Unknown: the node does not answer."));
      ifRefused([502, 503, 504])(error);
    }
    await sleep(EXPOSURE_MS);
  }
}

function showExposure({ summary, losses, url, verified_ms }) {
  const last = verified_ms ? `${duration(Math.max(0, cluster.time_ms - verified_ms) / 1000)} ago` : "none yet";
  patch($("exposure"), [
    h("p", badge(losses.length ? "at risk" : "saved", losses.length ? "warn" : "good"), ` It would lose ${summary}.`),
    losses.map(({ text, seconds }) => h("p.hint", seconds === null ? text : `${text} (${duration(seconds)})`)),
    url ? h("p.hint", `Recover from ${url} · last dry run: ${last}`) : [],
  ]);
}

async function watch() {
  const say = (text, tone) => patch($("live"), badge(text, tone));
  const onEvent = (status) => {
    say("live", "good");
    update(status);
  };
  for (;;) {
    try {
      // a browser has six connections to a host, which hidden tabs must not use up
      if (!document.hidden) await listen(admin("GET", "/cluster/events"), onEvent);
    } catch (error) {
      say("disconnected: this page is out of date", "bad");
      ifRefused([502, 503, 504])(error);
    }
    await sleep(RECONNECT_MS);
  }
}

function update(status) {
  if (cluster && status.time_ms > cluster.time_ms + RECONNECT_MS / 2) points.push(ratesBetween(cluster, status));
  if (points.length > POINTS_MAX) points.shift();
  cluster = status;
  patch(
    $("about"),
    `${counted(status.replicas, "replica")} of each object, ${status.write_quorum} to acknowledge a write · membership epoch ${status.epoch}${status.slots_moving ? `, ${counted(status.slots_moving, "slot")} moving` : ""}${status.are_moves_paused ? ", moves are paused" : ""} · seen from ${status.seen_from}`,
  );
  patch(
    $("problems"),
    status.problems.map((problem) => h("li", problem)),
  );
  patch($("summary"), summary());
  patch($("charts"), CHARTS.map(chart));
  const racks = [...Map.groupBy(status.nodes, (node) => node.rack)];
  patch(
    $("racks"),
    racks.map(([rack, nodes]) => h("div.rack", h("h3", `Rack ${rack}`), nodes.map(card))),
  );
}

/** The traffic per second of the nodes that ran all the time between two statuses. */
function ratesBetween(earlier, later) {
  const before = new Map(earlier.nodes.map(({ node, report }) => [node, report]));
  const pairs = later.nodes.map(({ node, report }) => [before.get(node), report]);
  const steady = pairs.filter(([was, is]) => was && was.incarnation === is?.incarnation && is.uptime_s > was.uptime_s);
  const rate = (name) =>
    sum(steady, ([was, is]) => (is.traffic[name] - was.traffic[name]) / (is.uptime_s - was.uptime_s));
  const names = ["requests", "errors", "total_s", "received_bytes", "sent_bytes"];
  return { sinceMs: earlier.time_ms, ...Object.fromEntries(names.map((name) => [name, rate(name)])) };
}

function summary() {
  const tile = (name, figure, hint, tone = "") =>
    h("div.card", h("dt", name), h(`dd.figure.${tone}`, figure), h("dd.hint", hint));
  const disks = reachable().flatMap((node) => node.report.disks);
  const lags = reachable().flatMap((node) => node.report.archive ?? []);
  const { complete, degraded, unavailable } = cluster.slots;
  const [slots, state] = unavailable
    ? [unavailable, "have no quorum"]
    : degraded
      ? [degraded, "lack a replica"]
      : [complete, "have all replicas"];
  const lag = lags.some((each) => each.pending)
    ? `${duration(Math.max(...lags.map((each) => each.oldest_s)))} behind`
    : "Up to date";
  return [
    tile(
      "Health",
      cluster.health,
      `${reachable().length} of ${counted(cluster.nodes.length, "node")} up`,
      toneOf(cluster.health),
    ),
    tile(
      "Slots",
      number(slots),
      `of ${number(complete + degraded + unavailable)} ${state}`,
      unavailable ? "bad" : degraded ? "warn" : "",
    ),
    tile(
      "Free space",
      size(sum(reachable(), (node) => node.report.free_bytes)),
      `on ${counted(disks.length, "disk")}, for all replicas`,
    ),
    lags.length
      ? tile("Origin", lag, "on the slowest node")
      : tile("Origin", "None", "objects are on the disks only"),
  ];
}

function chart([name, valueOf, format]) {
  const values = points.map(valueOf);
  const peak = points.length
    ? `peak ${format(Math.max(...values))} in ${duration((cluster.time_ms - points[0].sinceMs) / 1000)}`
    : "measuring";
  const now = h("p.figure", points.length ? format(values.at(-1)) : "–");
  return h("figure.card", h("figcaption.hint", name), now, lineChart(`${name}: ${peak}`, values), h("p.hint", peak));
}

function card({ node, address, slots, status, report, moving }) {
  const top = h("div.spread", h("div", h("h4", node), h("p.hint", address)), badge(status, toneOf(status)));
  const silent = h("p.hint", `No answer. It holds replicas of ${counted(slots, "slot")}.`);
  if (!report) return h("div.card.node.stack", top, silent, move(moving));
  const { archive: lag, healing } = report;
  const act = (text, open) =>
    h("button.small", { type: "button", "aria-label": `${text} ${node}`, onclick: () => open(node, report) }, text);
  const known = facts({
    Slots: number(slots),
    "Up for": duration(report.uptime_s),
    Memory: size(report.memory_bytes),
    "Not yet shipped": lag && `${counted(lag.pending, "object")}, ${size(lag.pending_bytes)}`,
    Healing: healing.is_running
      ? "running"
      : healing.behind && `${number(healing.healed)} of ${number(healing.behind)} healed`,
  });
  const buttons = h("div.buttons", act(report.is_draining ? "Undrain" : "Drain", drain), act("Restart", restart));
  return h("div.card.node.stack", top, known, move(moving), report.disks.map(diskRow), buttons);
}

/** A node's part in a change of membership, if it has one. */
function move(moving) {
  if (!moving) return [];
  const { state, receiving, paths, size_bytes, notes } = moving;
  const known = facts({
    Membership: state !== "active" && state,
    Receiving: receiving && counted(receiving, "slot"),
    Copied: receiving && `${counted(paths, "path")}, ${size(size_bytes)}`,
  });
  return [state !== "active" || receiving ? [known] : [], notes.map((note) => h("p.hint", note))].flat();
}

function diskRow({ disk, path, status, size_bytes, free_bytes }) {
  const usage =
    status === "healthy" ? h("span.hint", `${size(free_bytes)} free of ${size(size_bytes)}`) : badge(status, "bad");
  return h(
    "div",
    { title: path },
    h("div.spread", `Disk ${disk}`, usage),
    meter(`Space used on ${path}`, size_bytes - free_bytes, size_bytes),
  );
}

function drain(node, report) {
  const verb = report.is_draining ? "Undrain" : "Drain";
  ask({
    title: `${verb} ${node}`,
    text: "Load balancers and other nodes send no new work to a node that drains. It keeps its data, and still votes.",
    verb,
    request: () =>
      admin("PUT", `/nodes/${node}/drain`, { draining: !report.is_draining }, ["nodes", verb.toLowerCase(), node]),
  });
}

function restart(node, { incarnation }) {
  const isSafe = cluster.health === "healthy" && cluster.can_spare_a_node;
  ask({
    title: `Restart ${node}`,
    text: `It finishes its requests first. ${isSafe ? "The other nodes serve meanwhile." : "Objects may be unavailable until it is back."}`,
    verb: "Restart",
    isDangerous: !isSafe,
    request: () => admin("POST", `/nodes/${node}/restart`, { incarnation }, ["nodes", "restart", node]),
  });
}

function heal() {
  ask({
    title: "Heal now",
    text: "Each node fetches what other replicas have and it lacks, without waiting for its schedule.",
    verb: "Heal",
    request: () => onEach("heal", ["cluster", "heal"]),
    done: () => toast("Healing has started"),
  });
}

function reload() {
  const request = () => onEach("reload", ["cluster", "reload"]);
  const run = async () => {
    const answers = await Promise.all(request().map(send));
    const problems = answers.flatMap((each) => [
      ...each.refused,
      ...each.restart_needed.map((name) => `${name} needs a restart`),
    ]);
    if (problems.length) throw new Error([...new Set(problems)].join("; "));
  };
  const text = "Each node reads its configuration, keys and certificate again.";
  ask({ title: "Reload configuration", text, verb: "Reload", request, run, done: () => toast("Reloaded") });
}

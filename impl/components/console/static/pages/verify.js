// Has a node check the cluster's recent traces, and shows the verdict on a timeline.

import { barChart } from "../charts.js";
import { ask, choice } from "../dialogs.js";
import { $, badge, button, fill, h, icon, patch, save } from "../dom.js";
import { counted, moment, number, sum } from "../format.js";
import { admin, send, sleep } from "../requests.js";

const POLL_MS = 700;
const SPANS = [
  [10, "10 minutes"],
  [60, "hour"],
  [1440, "day"],
];

let path;

export async function start(identity) {
  path = `/nodes/${identity.node}/verification`;
  $("start").onclick = () =>
    ask({
      title: "Verify now",
      text: `TLC runs on ${identity.node}, at low priority, and may take a gigabyte of memory. The cluster serves meanwhile.`,
      fields: [choice("Check the paths used in the last", "minutes", SPANS)],
      verb: "Verify",
      request: ({ minutes }) => admin("POST", path, { minutes: Number(minutes) }, ["verify", "--minutes", minutes]),
      done: follow,
    });
  follow(await send(admin("GET", path)));
}

async function follow({ stage, verdict }) {
  fill($("evidence"));
  while (stage) {
    say("", "history", "Verifying", `The node is ${stage} …`);
    await sleep(POLL_MS);
    ({ stage, verdict } = await send(admin("GET", path)));
  }
  if (verdict) return showVerdict(verdict);
  say(
    "",
    "verify",
    "Not verified yet",
    "The nodes must have written traces since their first start: set trace.enabled, or use quickstart --trace.",
  );
}

function say(tone, picture, title, text) {
  patch($("verdict"), h(`div.card.verdict.${tone}`, icon(picture), h("div", h("p.figure", title), h("p", text))));
}

function showVerdict(verdict) {
  const scope = `${counted(verdict.events, "event")} on ${counted(verdict.traces, "path")}`;
  if (verdict.status === "accepted")
    say("good", "verify", "Accepted", `All ${scope} are steps that the specification allows.`);
  else if (verdict.status === "refused")
    say("bad", "warning", "Refused", `Among ${scope} are some that the specification does not allow.`);
  else say("warn", "warning", "Could not check", verdict.reasons.join(" "));
  if (!verdict.events) return;
  const taken = Object.entries(verdict.coverage).filter(([, branches]) => branches.all);
  const download = async () => save("report.html", [await send(admin("GET", `${path}/report`))]);
  fill(
    $("evidence"),
    h("h2", "Timeline"),
    timeline(verdict),
    verdict.refused.map((refusal) => h("div.card.stack", h("h3", refusal.key), h("pre", refusal.text))),
    h("h2", "Actions of the specification that were replayed"),
    h(
      "div.card.buttons",
      taken.map(([action, branches]) => badge(`${action} ${number(branches.all)}`)),
    ),
    h("div.buttons", button([icon("download"), "Download the full report"], download)),
  );
}

function timeline({ timeline: lanes, since_ms, until_ms, refused }) {
  const top = Math.max(...Object.values(lanes).flat());
  const rows = Object.entries(lanes).map(([node, counts]) => {
    const own = refused.filter((refusal) => refusal.event.startsWith(`${node}.`));
    const marked = own.map((refusal) =>
      Math.max(0, Math.floor((counts.length * (refusal.time_ms - since_ms)) / (until_ms - since_ms))),
    );
    return [
      h("b", node),
      barChart(`${node}: ${counted(sum(counts, Number), "event")}, ${own.length} refused`, counts, top, marked),
    ];
  });
  return h("div.card.lanes", rows, h("p.spread.hint", h("span", moment(since_ms)), h("span", moment(until_ms))));
}

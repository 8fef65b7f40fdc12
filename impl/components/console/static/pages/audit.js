// The audit log of all nodes.

import { showDrawer } from "../dialogs.js";
import { $, badge, button, facts, fill, fillTable, h, onTyped, save } from "../dom.js";
import { moment, shortName } from "../format.js";
import { admin, iam, send } from "../requests.js";

let shown;

export async function start() {
  onTyped($("filter"), refresh);
  $("kind").onchange = refresh;
  $("more").onclick = () => showMore(shown);
  $("export").onclick = exportAll;
  await refresh();
}

// A search lacks whatever any of its pages has lacked.
async function read(command, { filters, missing }, more) {
  const options = Object.entries(filters).flatMap(([name, value]) => (value ? [`--${name}`, value] : []));
  const page = await send(admin("GET", "/audit", { ...filters, ...more }, ["audit", command, ...options]));
  fill(
    $("missing"),
    Object.entries(Object.assign(missing, page.missing)).map(([node, why]) => h("li", `Events of ${node} are missing: ${why}`)),
  );
  return page;
}

function refresh() {
  shown = { filters: { kind: $("kind").value || null, search: $("filter").value || null }, rows: [], missing: {} };
  return showMore(shown);
}

async function showMore(list) {
  $("more").disabled = true;
  const page = await read("list", list, { cursor: list.cursor }).finally(() => ($("more").disabled = false));
  if (list !== shown) return; // the filters have changed
  list.rows.push(...page.events.map(rowOf));
  list.cursor = page.next_cursor;
  fillTable($("events"), list.rows, "No events.");
  $("more").hidden = !list.cursor;
}

function rowOf(event) {
  const result =
    event.kind === "denial" && event.status
      ? badge("denied", "bad")
      : event.status && event.status < 400
        ? badge("done", "good")
        : badge("unknown", "warn");
  const who = event.principal.endsWith(":root")
    ? event.account
    : shortName(event.principal) || h("span.hint", "unknown");
  return [
    moment(event.time_ms),
    button(event.operation.replaceAll("_", " "), () => showEvent(event), "name"),
    event.resource,
    who,
    result,
  ];
}

function showEvent({ time_ms, denial, ...rest }) {
  const named = Object.entries(rest).map(([name, value]) => [name.replaceAll("_", " "), value]);
  const explain = async ({ currentTarget }) => {
    const answer = await send(iam("DecodeAuthorizationMessage", { EncodedMessage: denial }, "sts"));
    currentTarget.replaceWith(h("pre", JSON.stringify(JSON.parse(answer.DecodedMessage), null, 2)));
  };
  return showDrawer(moment(time_ms), () => [
    facts(Object.fromEntries(named)),
    denial && button("Why was this denied?", explain),
  ]);
}

async function exportAll() {
  const list = shown;
  const lines = [];
  let page = {};
  do {
    page = await read("export", list, { cursor: page.next_cursor, limit: 1000 });
    lines.push(...page.events.map((event) => `${JSON.stringify(event)}\n`));
  } while (page.next_cursor);
  save("audit.ndjson", lines);
}

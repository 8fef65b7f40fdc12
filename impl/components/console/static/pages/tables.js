// Browses the Iceberg catalog: warehouses, namespaces, and each table's schema, snapshots and files.

import { showDrawer } from "../dialogs.js";
import { $, button, facts, fill, fillFiltered, h, icon, rowList } from "../dom.js";
import { counted, moment, size } from "../format.js";
import { fieldsOf, ifRefused, s3, send } from "../requests.js";
import { encode } from "../signing.js";

const SHOWN_MAX = 50;

const levels = new URLSearchParams(location.search).getAll("in");
const [warehouse, ...namespace] = levels;
const joined = encode(namespace.join("\x1f"));

const linkTo = (names) => `tables?${new URLSearchParams(names.map((name) => ["in", name]))}`;
const catalog = (method, path, more) =>
  send({ service: "s3", method, path: `/iceberg/v1/${encode(warehouse)}/namespaces${path}`, ...more });

export async function start() {
  const above = levels.map((name, at) => [" / ", h("a", { href: linkTo(levels.slice(0, at + 1)) }, name)]);
  if (warehouse) fill($("title"), h("a", { href: "tables" }, "Tables"), above);
  const items = await (warehouse ? members() : warehouses());
  fillFiltered($("members"), items, { nameOf: (item) => item.name, rowOf, ifEmpty: "Nothing here yet." });
}

async function warehouses() {
  const listed = await send(s3("GET", {}));
  return [...listed.querySelectorAll("Bucket")].map((each) => ({ kind: "warehouse", name: fieldsOf(each).Name }));
}

async function members() {
  const amberio = ["catalog", "namespaces", "list", levels.join(".")];
  const { namespaces } = await catalog("GET", "", { query: { parent: joined }, amberio });
  const found = namespaces.map((each) => ({ kind: "namespace", name: each.at(-1) }));
  for (const kind of joined ? ["table", "view"] : []) {
    const { identifiers } = await catalog("GET", `/${joined}/${kind}s`).catch(ifRefused([404], { identifiers: [] }));
    for (const { name } of identifiers) found.push({ kind, name });
  }
  return found;
}

function rowOf({ kind, name }) {
  if (kind === "warehouse" || kind === "namespace") {
    return [h("a.name", { href: linkTo([...levels, name]) }, icon("folder"), name), kind];
  }
  const open = () => showDrawer(name, () => details(`/${joined}/${kind}s/${encode(name)}`));
  return [button([icon("tables"), name], open, "name"), kind];
}

async function details(path) {
  const { metadata } = await catalog("GET", path);
  const view = metadata.versions?.find((each) => each["version-id"] === metadata["current-version-id"]);
  const schemaId = view ? view["schema-id"] : metadata["current-schema-id"];
  const { fields } = metadata.schemas.find((each) => each["schema-id"] === schemaId);
  return [
    facts({ ...metadata.properties, Location: metadata.location }),
    h("h3", "Schema"),
    rowList(fields.map(({ name, type }) => [name, type.type ?? type])),
    view
      ? view.representations.map(({ sql }) => h("pre", sql))
      : [section("snapshot", (metadata.snapshots ?? []).toReversed(), snapshotRow), await files(path)],
  ];
}

async function files(path) {
  const plan = await catalog("POST", `${path}/plan`, { body: "{}" }).catch((error) => error);
  return plan instanceof Error ? h("p.hint", plan.message) : section("data file", plan["file-scan-tasks"], fileRow);
}

const section = (noun, items, row) => [
  h("h3", counted(items.length, noun)),
  rowList(items.slice(0, SHOWN_MAX).map(row)),
  items.length > SHOWN_MAX && h("p.hint", `${items.length - SHOWN_MAX} more`),
];

const snapshotRow = ({ summary = {}, "timestamp-ms": at }) => [
  `${moment(at)}, ${summary.operation}`,
  summary["total-records"] && counted(Number(summary["total-records"]), "row"),
];

const fileRow = ({ "data-file": file }) => [file["file-path"].split("/data/").at(-1), size(file["file-size-in-bytes"])];

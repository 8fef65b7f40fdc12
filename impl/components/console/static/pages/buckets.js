// The list of buckets, with their usage and quotas.

import { ask, askToDelete, input } from "../dialogs.js";
import { $, fill, fillFiltered, h, icon, iconButton, meter } from "../dom.js";
import { counted, moment, number, size } from "../format.js";
import { linkTo, listRequest } from "../objects/listing.js";
import { admin, fieldsOf, ifRefused, s3, send } from "../requests.js";

const GIB = 1024 ** 3;

let maySetQuotas;
let measuring = Promise.resolve();

const usageOf = (bucket) => send(admin("GET", `/buckets/${bucket}/usage`, {}, ["buckets", "usage", bucket]));

export async function start(identity) {
  maySetQuotas = identity.allowed.includes("admin:PutBucketQuota");
  $("create").onclick = create;
  $("open").onclick = open;
  await refresh();
}

async function refresh() {
  const listed = await send(s3("GET", {}, { aws: ["s3", "ls"] })).catch(ifRefused([403], null));
  const buckets = [...(listed?.querySelectorAll("Bucket") ?? [])].map(fieldsOf);
  const ifEmpty = "No buckets yet. Create one, or open one that was shared with you by its name.";
  fillFiltered($("buckets"), buckets, { nameOf: (bucket) => bucket.Name, rowOf, ifEmpty });
}

function rowOf({ Name: bucket, CreationDate: created }) {
  const cells = [h("span", "…"), h("span", "…"), h("div.hint")];
  // one at a time, as each lists a whole bucket
  measuring = measuring.then(async () => {
    const texts = cells[0].isConnected ? await usageOf(bucket).then(usageCells, () => ["–", "–", "–"]) : [];
    texts.forEach((text, at) => fill(cells[at], text));
  });
  const removal = s3(
    "DELETE",
    { bucket },
    { aws: ["s3", "rb", `s3://${bucket}`], amberio: ["buckets", "delete", bucket] },
  );
  const actions = [
    maySetQuotas && iconButton("quota", `Set the quota of ${bucket}`, () => setQuota(bucket)),
    iconButton("delete", `Delete ${bucket}`, () =>
      askToDelete(bucket, "Only an empty bucket can be deleted.", removal, refresh),
    ),
  ];
  return [h("a.name", { href: linkTo(bucket) }, icon("buckets"), bucket), ...cells, moment(created), actions];
}

function usageCells({ usage, quota, cached_bytes: cached }) {
  if (cached != null) return ["at the origin", `${size(cached)} cached`, "none"];
  const limits = [
    quota.bytes_max != null && size(quota.bytes_max),
    quota.objects_max != null && counted(quota.objects_max, "object"),
  ];
  const share = Math.max(
    usage.size_bytes / (quota.bytes_max ?? Infinity),
    usage.versions / (quota.objects_max ?? Infinity),
  );
  const text = limits.filter(Boolean).join(", ");
  return [
    number(usage.objects),
    size(usage.size_bytes),
    text ? [text, meter("Share of the quota used", share < 1 ? share : 1, 1)] : "none",
  ];
}

function create() {
  ask({
    title: "Create bucket",
    text: "A name has 3 to 63 lower-case letters, digits, dots or hyphens.",
    fields: [input("Name", "bucket")],
    verb: "Create",
    request: ({ bucket }) =>
      s3("PUT", { bucket }, { aws: ["s3", "mb", `s3://${bucket}`], amberio: ["buckets", "create", bucket] }),
    done: refresh,
  });
}

function open() {
  ask({
    title: "Open by name",
    text: "For a bucket of another account, or one of which you may see only a folder.",
    fields: [input("Bucket", "bucket"), input("Folder", "prefix", { placeholder: "optional/folder/" })],
    verb: "Open",
    request: (place) => listRequest(place),
    run: async ({ bucket, prefix }) => location.assign(linkTo(bucket, prefix.replace(/[^/]$/, "$&/"))),
  });
}

async function setQuota(bucket) {
  const { quota } = await usageOf(bucket);
  const limit = { type: "number", min: 0, placeholder: "no limit" };
  const request = ({ gib, objects }) => {
    const wanted = { bytes_max: gib ? Math.round(gib * GIB) : null, objects_max: objects ? Number(objects) : null };
    const options = [...(gib ? ["--size", wanted.bytes_max] : []), ...(objects ? ["--objects", objects] : [])];
    return admin("PUT", `/buckets/${bucket}/quota`, wanted, [
      "buckets",
      "quota",
      bucket,
      ...(options.length ? options : ["--none"]),
    ]);
  };
  const fields = [
    input("Size in GiB", "gib", { ...limit, step: "any", value: quota.bytes_max && quota.bytes_max / GIB }),
    input("Objects", "objects", { ...limit, value: quota.objects_max }),
  ];
  ask({
    title: `Quota of ${bucket}`,
    text: "Old versions and unfinished uploads count, too.",
    fields,
    verb: "Save",
    request,
    done: refresh,
  });
}

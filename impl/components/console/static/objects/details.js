// One object, {bucket, key, versionId}: its preview, metadata, versions and links.
//
// Stored bytes are untrusted. They are shown as text, or by their own URL, which the server puts in a sandbox. They never
// become a blob: its URL would have the console's origin.

import { ask, askToDelete, choice, show, showDrawer } from "../dialogs.js";
import { badge, button, copyable, facts, h, icon, iconButton, rowList } from "../dom.js";
import { moment, size } from "../format.js";
import { exchange, ifRefused, remember, s3 } from "../requests.js";
import { encode, presign } from "../signing.js";
import { listPages } from "./listing.js";

const PREVIEW_BYTES = 64 * 1024;
const PREVIEW_S = 900;
const DOWNLOAD_S = 60;
const LIFETIMES = [
  [3600, "1 hour"],
  [86_400, "1 day"],
  [604_800, "7 days"],
];
const SSE = "x-amz-server-side-encryption";
/** The headers that say how a version is encrypted, each with its option in the AWS CLI. */
const ENCRYPTION = { [SSE]: "--server-side-encryption", [`${SSE}-aws-kms-key-id`]: "--ssekms-key-id" };

const nameOf = ({ key }) => key.split("/").at(-1) || key;

export function objectRequest(method, { bucket, key, versionId }) {
  const aws = [
    "s3api",
    `${method.toLowerCase()}-object`,
    "--bucket",
    bucket,
    `--key=${key}`,
    ...(versionId ? ["--version-id", versionId] : []),
  ];
  return s3(
    method,
    { bucket, key },
    { query: { versionId }, aws: method === "GET" ? [...aws, `./${nameOf({ key })}`] : aws },
  );
}

export async function download(object) {
  await exchange(s3("HEAD", object, { query: { versionId: object.versionId } })); // a link would not say why it fails
  const request = objectRequest("GET", object);
  remember(request);
  const query = {
    ...request.query,
    "response-content-disposition": `attachment; filename*=UTF-8''${encode(nameOf(object))}`,
  };
  h("a", { href: presign({ ...request, query }, DOWNLOAD_S), download: "" }).click();
}

export function share(object) {
  ask({
    title: `Share ${nameOf(object)}`,
    text: "Anybody with the link can read this object, until the link expires or your key is revoked.",
    fields: [choice("Valid for", "seconds", LIFETIMES)],
    verb: "Create link",
    request: ({ seconds }) => ({
      aws: ["s3", "presign", `s3://${object.bucket}/${object.key}`, "--expires-in", seconds],
    }),
    run: async ({ seconds }) => presign(s3("GET", object), seconds),
    done: (link) => show("Your link", copyable(link)),
  });
}

export function showObject(object, onChange) {
  return showDrawer(nameOf(object), async (refresh) => {
    const head = await exchange(s3("HEAD", object)).catch(ifRefused([404], null));
    const versions = await versionsOf(object).catch(ifRefused([403], []));
    const changed = () => Promise.all([refresh(), onChange()]);
    return [
      head ? await current(object, head) : h("p.notice", "This object is deleted."),
      versions.some((version) => version.versionId !== "null") && [
        h("h3", "Versions"),
        rowList(versions.map((version) => versionRow(version, changed))),
      ],
    ];
  });
}

async function current(object, head) {
  const headers = head
    .getAllResponseHeaders()
    .trim()
    .split("\r\n")
    .map((line) => line.split(/: (.*)/));
  const {
    "content-type": type = "",
    "content-length": length,
    "last-modified": modified,
    etag,
  } = Object.fromEntries(headers);
  const metadata = headers
    .filter(([name]) => name.startsWith("x-amz-meta-"))
    .map(([name, value]) => [name, decodedWord(value)]);
  return [
    Number(length) > 0 && (await preview(object, type)),
    h(
      "div.buttons",
      button([icon("download"), "Download"], () => download(object), "primary"),
      button([icon("share"), "Share"], () => share(object)),
    ),
    facts({
      Key: object.key,
      Size: size(Number(length)),
      Type: type,
      Modified: moment(modified),
      ETag: etag,
      ...stateOf(Object.fromEntries(headers)),
      ...Object.fromEntries(metadata),
    }),
  ];
}

/** What locks, encryption and rules say of a version. */
function stateOf(headers) {
  const lock = (name) => headers[`x-amz-object-lock-${name}`];
  const [, expiry, rule] = headers["x-amz-expiration"]?.match(/expiry-date="(.*?)", rule-id="(.*)"/) ?? [];
  return {
    Retained: lock("mode") && `until ${moment(lock("retain-until-date"))}, in ${lock("mode").toLowerCase()} mode`,
    "Legal hold": lock("legal-hold")?.toLowerCase(),
    Encryption: { AES256: "SSE-S3", "aws:kms": `SSE-KMS, key ${headers[`${SSE}-aws-kms-key-id`]}` }[headers[SSE]],
    Expires: expiry && `${moment(expiry)}, by the rule ${rule}`,
    "Storage class": headers["x-amz-storage-class"],
    Replication: headers["x-amz-replication-status"]?.toLowerCase(),
  };
}

async function preview(object, type) {
  const src = presign(s3("GET", object), PREVIEW_S);
  const [kind] = type.split("/");
  if (kind === "image") return h("img.preview", { src, alt: `Preview of ${nameOf(object)}` });
  if (kind === "video" || kind === "audio") return h(`${kind}.preview`, { src, controls: true, preload: "metadata" });
  if (type === "application/pdf")
    return h("a", { href: src, target: "_blank", rel: "noopener" }, "Open the PDF in a new tab");
  const start = await exchange(s3("GET", object, { headers: { range: `bytes=0-${PREVIEW_BYTES - 1}` } })).catch(
    () => null,
  );
  const isText = start && !/[\0-\x08]/.test(start.responseText);
  return isText
    ? h("pre.preview", { tabindex: 0 }, start.responseText)
    : h("p.notice", "There is no preview of this object.");
}

async function versionsOf({ bucket, key }) {
  const versions = [];
  for await (const { entries } of listPages({ bucket, prefix: key, withVersions: true })) {
    versions.push(...entries.filter((entry) => entry.key === key));
    if (entries.some((entry) => entry.key !== key)) break;
  }
  return versions;
}

function versionRow(version, changed) {
  const name = `version ${version.versionId}`;
  const what = h("span.hint", ` · ${version.isMarker ? "delete marker" : size(version.sizeBytes)} `);
  return [
    [moment(version.modified), what, version.isLatest && badge("current", "good")],
    !version.isMarker && !version.isLatest && button("Restore", () => restore(version, changed), "small"),
    !version.isMarker && iconButton("download", `Download ${name}`, () => download(version)),
    iconButton("delete", `Delete ${name}`, () =>
      askToDelete(name, "This cannot be undone.", objectRequest("DELETE", version), changed),
    ),
  ];
}

async function restore({ bucket, key, versionId, modified }, done) {
  const headers = { "x-amz-copy-source": `${bucket}/${encode(key)}?versionId=${versionId}` };
  const aws = [
    "s3api",
    "copy-object",
    "--bucket",
    bucket,
    `--key=${key}`,
    "--copy-source",
    `${bucket}/${key}?versionId=${versionId}`,
  ];
  const head = await exchange(objectRequest("HEAD", { bucket, key, versionId }));
  for (const [name, option] of Object.entries(ENCRYPTION)) {
    if (!head.getResponseHeader(name)) continue;
    headers[name] = head.getResponseHeader(name); // a copy does not inherit it, and would be stored as plaintext
    aws.push(option, headers[name]);
  }
  const text = `A copy of the version of ${moment(modified)} becomes the current one.`;
  ask({
    title: `Restore ${key}`,
    text,
    verb: "Restore",
    request: () => s3("PUT", { bucket, key }, { headers, aws }),
    done,
  });
}

/** Metadata beyond ASCII arrives as an encoded word of RFC 2047. */
function decodedWord(value) {
  const [, charset, text] = /^=\?(UTF-8|ISO-8859-1)\?B\?([A-Za-z0-9+/]+={0,2})\?=$/.exec(value) ?? [];
  if (!text || text.length % 4) return value;
  return new TextDecoder(charset).decode(Uint8Array.from(atob(text), (byte) => byte.charCodeAt(0)));
}

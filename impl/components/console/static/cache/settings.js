// The dialogs that attach a bucket to an origin, and change that. The API may leave out settings that have their defaults.

import { ask, choice, input } from "../dialogs.js";
import { admin, remember, send } from "../requests.js";

const MIB = 1024 ** 2;
const MODES = [
  ["shared", "Shared: others may write there too"],
  ["write_through", "Write-through: only this cluster writes"],
  ["write_back", "Write-back: only this cluster writes"],
];
const CREDENTIALS = { nodes: "Those that each node finds", "-": "An access key", anonymous: "None: it is public" };
const rate = (name, option) => (mib) => [{ [name]: Math.round(mib * MIB) }, option, Math.round(mib * MIB)];

/** For the value of each control: the fields of the request, and then the arguments of `amberio origin`. */
const MEANINGS = {
  url: (url) => [{ url }, "--url", url],
  endpoint: (url) => [{ endpoint_url: url }, "--origin-endpoint", url],
  region: (region) => [{ region }, "--region", region],
  credentials: (source, { key, secret }) => [
    source === "-"
      ? { access_key_id: key.trim(), secret_access_key: secret.trim() }
      : { credentials: source.replace("nodes", "environment") },
    "--credentials",
    source,
  ],
  mode: (mode) => [{ mode }, "--mode", mode],
  ignored: () => [{ accepts_ignored_conditions: true }, "--allow-unsafe"],
  access: (flag) => [{ is_read_only: flag === "--read-only" }, flag],
  ttl: (seconds) => [{ ttl_s: Number(seconds) }, "--ttl", seconds],
  stale: (flag) => [{ serves_stale: flag === "--serve-stale" }, flag],
  down: rate("download_bytes_per_s", "--download-limit"),
  up: rate("upload_bytes_per_s", "--upload-limit"),
};

export const isShared = (origin) => (origin.mode ?? "shared") === "shared";
export const urlOf = ({ location }) => `s3://${location.bucket}/${location.prefix ?? ""}`;
export const endpointOf = ({ location }) => location.endpoint_url ?? "AWS";

export function attach(done) {
  const initial = { ...valuesOf({ location: {} }), url: "", credentials: "nodes" };
  const request = ({ bucket, url, ...values }) => {
    const [fields, options] = changes(initial, values);
    return admin("PUT", `/buckets/${bucket}/origin`, { url, ...fields }, ["origin", "attach", bucket, url, ...options]);
  };
  const text = "The origin is tested first. A missing bucket is created, and nothing is fetched in advance.";
  const fields = [input("Bucket", "bucket"), ...controls(initial, MODES, CREDENTIALS)];
  askWithSecret({ title: "Attach bucket", text, fields, verb: "Attach", request, done });
}

export function change({ bucket, origin }, done) {
  const initial = valuesOf(origin);
  const request = (values) => {
    const [fields, options] = changes(initial, values);
    return admin("POST", `/buckets/${bucket}/origin`, fields, ["origin", "change", bucket, ...options]);
  };
  const modes = MODES.filter(([mode]) => isShared({ mode }) === isShared(origin));
  const text = isShared(origin) ? "Another origin starts with an empty cache." : "Another origin gets all objects.";
  const fields = controls(initial, modes, { kept: "Unchanged", ...CREDENTIALS });
  askWithSecret({ title: `Origin of ${bucket}`, text, fields, verb: "Save", request, done });
}

/** The commands that are shown, now and later, have a placeholder for the secret. */
function askWithSecret({ request, ...dialog }) {
  const shown = (values) => request({ ...values, secret: "SECRET" });
  const run = (values) => {
    remember(shown(values));
    return send({ ...request(values), amberio: undefined });
  };
  ask({ ...dialog, request: shown, run });
  const form = dialog.fields[0].form;
  const hasAccepted = form.elements.ignored.value === "accept";
  form.onchange = () => {
    const { credentials, mode, ignored, key, secret, ttl, stale } = form.elements;
    for (const each of [key, secret]) each.parentNode.hidden = !(each.required = credentials.value === "-");
    for (const each of [ttl, stale]) each.parentNode.hidden = mode.value !== "shared";
    ignored.parentNode.hidden = mode.value === "shared" || hasAccepted;
  };
  form.onchange();
}

function changes(initial, values) {
  const changed = Object.keys(values).filter((name) => name in MEANINGS && values[name] !== String(initial[name]));
  const meanings = changed.map((name) => MEANINGS[name](values[name], values));
  return [Object.assign({}, ...meanings.map(([fields]) => fields)), meanings.flatMap((each) => each.slice(1))];
}

const valuesOf = (origin) => ({
  url: urlOf(origin),
  endpoint: origin.location.endpoint_url ?? "",
  region: origin.location.region ?? "us-east-1",
  credentials: "kept",
  mode: origin.mode ?? "shared",
  ignored: origin.accepts_ignored_conditions ? "accept" : "refuse",
  access: origin.is_read_only ? "--read-only" : "--read-write",
  ttl: origin.ttl_s ?? 60,
  stale: origin.serves_stale ? "--serve-stale" : "--no-serve-stale",
  down: origin.download_bytes_per_s / MIB || "",
  up: origin.upload_bytes_per_s / MIB || "",
});

function controls(initial, modes, credentials) {
  const typed = (label, name, attributes) => input(label, name, { value: initial[name], ...attributes });
  const chosen = (label, name, texts) => choice(label, name, Object.entries(texts), initial[name]);
  const amount = { type: "number", min: 0, step: "any" };
  return [
    typed("Origin", "url", { required: true, placeholder: "s3://bucket/prefix" }),
    typed("Endpoint", "endpoint", { type: "url", placeholder: "AWS" }),
    typed("Region", "region", { required: true }),
    chosen("Credentials", "credentials", credentials),
    typed("Access key ID", "key"),
    typed("Secret key", "secret", { type: "password", autocomplete: "new-password" }),
    choice("Mode", "mode", modes, initial.mode),
    chosen("If it ignores conditions", "ignored", { refuse: "Refuse it", accept: "Risk losing a newer object" }),
    chosen("Writes", "access", { "--read-write": "Allowed", "--read-only": "Refused" }),
    typed("TTL in seconds", "ttl", { ...amount, required: true }),
    chosen("Expired objects in an outage", "stale", { "--no-serve-stale": "Refused", "--serve-stale": "Served" }),
    typed("Download limit of a node, MiB/s", "down", { ...amount, placeholder: "no limit" }),
    typed("Upload limit of a node, MiB/s", "up", { ...amount, placeholder: "no limit" }),
  ];
}

// The dialogs that attach a bucket to an origin, and change that. Their controls are made from the server's
// declaration of the options (impl/origin/definition/options.py). The API leaves out settings that have their defaults.

import { ask, choice, input } from "../dialogs.js";
import { $, h } from "../dom.js";
import { admin, remember, send } from "../requests.js";

const MIB = 1024 ** 2;
const OPTIONS = JSON.parse($("origins").dataset.options).filter(({ kind }) => kind !== "token");
const CREDENTIALS = { nodes: "Those that each node finds", "-": "An access key", anonymous: "None: it is public" };
const AMOUNT = { type: "number", min: 0, step: "any" };

export const ruleText = ({ prefix, mode }) => `${prefix}=${mode}`;

function parseRule(text) {
  const at = text.lastIndexOf("=");
  return { prefix: text.slice(0, Math.max(at, 0)), mode: text.slice(at + 1).trim() };
}

const typed =
  (unit, attributes) =>
  ({ label, name }, value) =>
    input(label + unit, name, { value, ...attributes });
const chosen = ({ label, name, choices }, value) => choice(label, name, Object.entries(choices), value);

/** How a kind of option is shown as text, parsed from that text, and given to `amberio origin`, and its control. */
const PLAIN = { show: (value) => String(value ?? ""), parse: (text) => text, words: (flag, value) => [flag, value] };
const KINDS = {
  text: { ...PLAIN, control: (option, value) => typed("", option.preset ? { required: true } : {})(option, value) },
  url: {
    ...PLAIN,
    control: (option, value) =>
      typed("", { type: "url", placeholder: option.name === "endpoint_url" ? "AWS" : "none" })(option, value),
  },
  choice: { ...PLAIN, control: chosen },
  boolean: {
    ...PLAIN,
    parse: (text) => text === "true",
    words: (flag, isOn) => [flag.split("/")[isOn ? 0 : 1]],
    control: chosen,
  },
  duration: { ...PLAIN, parse: Number, control: typed(" in seconds", { ...AMOUNT, required: true }) },
  rate: {
    ...PLAIN,
    show: (bytes) => String(bytes / MIB || ""),
    parse: (mib) => Math.round(mib * MIB),
    control: typed(" of a node, MiB/s", { ...AMOUNT, placeholder: "no limit" }),
  },
  rules: {
    show: (rules) => rules.map(ruleText).join("\n"),
    parse: (text) => text.split(/\r?\n/).filter(Boolean).map(parseRule),
    words: (flag, rules) => (rules.length ? rules.map(ruleText) : [""]).flatMap((text) => [flag, text]),
    control: ({ label, name }, text) =>
      h("label", `${label}, one on each line`, h("textarea", { name, rows: 2, placeholder: "tmp/=none" }, text)),
  },
};

export const isShared = (origin) => (origin.mode ?? "shared") === "shared";
export const urlOf = ({ location: { directory, bucket, prefix } }) =>
  directory ? `file://${directory}` : `s3://${bucket}/${prefix ?? ""}`;
export const placeOf = (origin) =>
  origin.location.directory ? urlOf(origin) : `${urlOf(origin)} at ${origin.location.endpoint_url ?? "AWS"}`;

export function attach(done) {
  const initial = { ...textsOf({ location: {} }), url: "", credentials: "nodes" };
  const request = ({ bucket, url, ...texts }) => {
    const [fields, words] = changes(initial, texts);
    return admin("PUT", `/buckets/${bucket}/origin`, { url, ...fields }, ["origin", "attach", bucket, url, ...words]);
  };
  const text = "The origin is tested first. A missing bucket is created, and nothing is fetched in advance.";
  const fields = [input("Bucket", "bucket"), ...controls(initial, CREDENTIALS)];
  askWithSecret({ title: "Attach bucket", text, fields, verb: "Attach", request, done });
}

export function change({ bucket, origin }, done) {
  const initial = { ...textsOf(origin), url: urlOf(origin), credentials: "kept" };
  const request = ({ url, ...texts }) => {
    const [fields, words] = changes(initial, texts);
    if (url !== initial.url) words.push("--url", (fields.url = url));
    return admin("POST", `/buckets/${bucket}/origin`, fields, ["origin", "change", bucket, ...words]);
  };
  const text = isShared(origin) ? "Another origin starts with an empty cache." : "Another origin gets all objects.";
  const fields = controls(initial, { kept: "Unchanged", ...CREDENTIALS });
  const form = askWithSecret({ title: `Origin of ${bucket}`, text, fields, verb: "Save", request, done });
  for (const mode of form.elements.mode.options) mode.disabled = isShared({ mode: mode.value }) !== isShared(origin);
}

/** Open a dialog and return its form. The commands that are shown, now and later, have a placeholder for the secret. */
function askWithSecret({ request, ...dialog }) {
  const shown = (values) => request({ ...values, secret: "SECRET" });
  const run = (values) => {
    remember(shown(values));
    return send({ ...request(values), amberio: undefined });
  };
  ask({ ...dialog, request: shown, run });
  const form = dialog.fields[0].form;
  form.onchange = () => {
    const { credentials, mode, key, secret } = form.elements;
    for (const each of [key, secret]) each.parentNode.hidden = !(each.required = credentials.value === "-");
    for (const option of OPTIONS) form.elements[option.name].parentNode.hidden = !appliesIn(mode.value, option);
  };
  form.onchange();
  return form;
}

const appliesIn = (mode, { applies }) => applies === "always" || (applies === "shared") === (mode === "shared");

/** Return the fields of the request, and the arguments of `amberio origin`, for the controls that were changed. */
function changes(initial, texts) {
  const [fields, words] = [{}, []];
  for (const { name, kind, flag } of OPTIONS.filter((option) => appliesIn(texts.mode, option))) {
    if (texts[name] === initial[name]) continue;
    fields[name] = KINDS[kind].parse(texts[name]);
    words.push(...KINDS[kind].words(flag, fields[name]));
  }
  const source = texts.credentials;
  if (source === initial.credentials) return [fields, words];
  const key =
    source === "-"
      ? { access_key_id: texts.key.trim(), secret_access_key: texts.secret.trim() }
      : { credentials: source.replace("nodes", "environment") };
  return [{ ...fields, ...key }, [...words, "--credentials", source]];
}

const textsOf = (origin) =>
  Object.fromEntries(
    OPTIONS.map(({ name, kind, preset }) => [name, KINDS[kind].show(origin[name] ?? origin.location[name] ?? preset)]),
  );

const controls = (initial, credentials) => [
  input("Origin", "url", { value: initial.url, required: true, placeholder: "s3://bucket/prefix" }),
  choice("Credentials", "credentials", Object.entries(credentials), initial.credentials),
  input("Access key ID", "key", {}),
  input("Secret key", "secret", { type: "password", autocomplete: "new-password" }),
  ...OPTIONS.map((option) => KINDS[option.kind].control(option, initial[option.name])),
];

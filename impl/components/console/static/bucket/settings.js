// The drawer with a bucket's settings. Each has a right of its own, so one that is denied does not hide the others.

import { ask, choice, editor, input, showDrawer } from "../dialogs.js";
import { section } from "../dom.js";
import { counted } from "../format.js";
import { ifRefused } from "../requests.js";
import { read, replacement } from "./documents.js";
import { lifecycle } from "./lifecycle.js";

const SECTIONS = {
  Versioning: versioning,
  Lifecycle: lifecycle,
  "Object lock": lock,
  Encryption: encryption,
  Policy: policy,
};
const MODES = [
  ["none", "None"],
  ["GOVERNANCE", "Governance: a special right can bypass it"],
  ["COMPLIANCE", "Compliance: nobody can bypass it"],
];
const ALGORITHMS = [
  ["none", "None"],
  ["AES256", "SSE-S3: the default master key"],
  ["aws:kms", "SSE-KMS: a named key"],
];

const isVersioned = async (bucket) => (await read(bucket, "versioning"))?.Status === "Enabled";

export const showSettings = (bucket) =>
  showDrawer(`Settings of ${bucket}`, (done) =>
    Promise.all(
      Object.entries(SECTIONS).map(([title, render]) =>
        render(title, bucket, done).catch(ifRefused([403], section(title, {}, "Your key may not read this."))),
      ),
    ),
  );

async function versioning(title, bucket, done) {
  const [state, verb, Status] = (await isVersioned(bucket))
    ? ["On: objects that are overwritten or deleted can be restored.", "Suspend", "Suspended"]
    : ["Off.", "Enable", "Enabled"];
  const dialog = {
    title: `${verb} versioning`,
    text: "Versioning keeps what is overwritten or deleted. Suspending it keeps the versions so far.",
    verb,
    request: () => replacement(bucket, "versioning", { Status }),
    done,
  };
  return section(title, { [dialog.title]: () => ask(dialog) }, state);
}

async function lock(title, bucket, done) {
  const found = await read(bucket, "object-lock");
  if (!found && !(await isVersioned(bucket))) return section(title, {}, "Off. It needs versioning.");
  const { Mode, Days, Years } = found?.Rule?.DefaultRetention ?? {};
  const request = ({ Mode, period, unit }) =>
    replacement(bucket, "object-lock", {
      ObjectLockEnabled: "Enabled",
      ...(Mode !== "none" && { Rule: { DefaultRetention: { Mode, [unit]: Number(period) } } }),
    });
  const units = ["Days", "Years"].map((unit) => [unit, unit]);
  const edit = () =>
    ask({
      title: `Object lock of ${bucket}`,
      text: "Once saved, neither object lock nor versioning can be switched off. A default applies only to new versions.",
      fields: [
        choice("Default retention", "Mode", MODES, Mode),
        input("Period", "period", { type: "number", min: 1, value: Years ?? Days }),
        choice("Unit", "unit", units, Years && "Years"),
      ],
      verb: "Save",
      isDangerous: true,
      request,
      done,
    });
  if (!found) return section(title, { "Enable lock": edit }, "Off.");
  const state = Mode
    ? `New versions are retained for ${counted(Years ?? Days, Years ? "year" : "day")}, in ${Mode.toLowerCase()} mode.`
    : "On, without a default retention.";
  return section(title, { "Set retention": edit }, state);
}

async function encryption(title, bucket, done) {
  const { ApplyServerSideEncryptionByDefault: old, ...kept } = (await read(bucket, "encryption"))?.Rules[0] ?? {};
  const request = ({ SSEAlgorithm, key }) => {
    if (SSEAlgorithm === "none")
      return replacement(bucket, "encryption", kept.BlockedEncryptionTypes && { Rules: [kept] });
    const wanted = { SSEAlgorithm, ...(SSEAlgorithm === "aws:kms" && key && { KMSMasterKeyID: key }) };
    return replacement(bucket, "encryption", { Rules: [{ ApplyServerSideEncryptionByDefault: wanted, ...kept }] });
  };
  const edit = () =>
    ask({
      title: `Encryption of ${bucket}`,
      text: "Existing objects stay as they are. If the cluster has no key of the name that you give, writes will fail.",
      fields: [
        choice("Default encryption", "SSEAlgorithm", ALGORITHMS, old?.SSEAlgorithm),
        input("Name of the key, for SSE-KMS", "key", { placeholder: "default", value: old?.KMSMasterKeyID }),
      ],
      verb: "Save",
      request,
      done,
    });
  const how = old?.SSEAlgorithm === "AES256" ? "SSE-S3" : `SSE-KMS and the key ${old?.KMSMasterKeyID ?? "default"}`;
  const state = `New objects are encrypted ${old ? `with ${how}` : "only if the client asks for it"}.`;
  return section(title, { "Set encryption": edit }, state);
}

async function policy(title, bucket, done) {
  const found = await read(bucket, "policy");
  const edit = () =>
    ask({
      title: `Policy of ${bucket}`,
      text: "What other accounts and anonymous clients may do. Leave it empty for no policy.",
      fields: [editor("Policy", "text", found)],
      verb: "Save",
      request: ({ text }) => replacement(bucket, "policy", text.trim()),
      done,
    });
  const state = found ? `${counted([found.Statement].flat().length, "statement")}.` : "None.";
  return section(title, { "Edit policy": edit }, state);
}

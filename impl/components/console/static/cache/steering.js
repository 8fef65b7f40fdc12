// The dialogs that steer the cache of one bucket. Each gets the bucket's status, and what to call afterwards.

import { ask, choice, input, removalButton } from "../dialogs.js";
import { fill, h, toast } from "../dom.js";
import { counted, size } from "../format.js";
import { admin, send, sleep } from "../requests.js";
import { isShared } from "./settings.js";

const RETRY_MS = 2000;
const DETACHMENTS = [
  ["fetch", "Fetch them all, and keep them here too"],
  ["leave", "Ship all changes, and keep them only there"],
];

const prefixField = () => input("Prefix", "prefix", { placeholder: "all keys" });
const onKeys = (verb, bucket) => (fields) =>
  admin("POST", `/buckets/${bucket}/cache/${verb}`, fields, ["origin", verb, `${bucket}/${fields.prefix}`]);

/** Those that apply to this origin, by the label of their button. */
export const actionsOf = (origin) => ({
  Warm: warm,
  Pin: pin,
  Evict: evict,
  Invalidate: invalidate,
  ...(isShared(origin) ? {} : { Flush: flush }),
  Detach: detach,
});

export function unpinButton(bucket, prefix, done) {
  const amberio = ["origin", "unpin", `${bucket}/${prefix}`];
  const removal = { ...onKeys("pin", bucket)({ prefix, is_pinned: false }), amberio };
  return removalButton({ name: `the pin ${bucket}/${prefix}`, removal }, done);
}

function warm({ bucket }, done) {
  const text = "Fetches these objects into the cache, for as long as this dialog is open.";
  askForJob({ ...aboutKeys("Warm", bucket), text, done });
}

function pin({ bucket }, done) {
  const text = "Reserves the space of these objects, fetches them, and keeps them ready for an outage.";
  ask({ ...aboutKeys("Pin", bucket), text, done });
}

function evict({ bucket }, done) {
  const report = ({ size_bytes, silent }) => {
    toast([`${size(size_bytes)} evicted`, ...Object.keys(silent).map((node) => `${node} did not answer`)].join("; "));
    return done();
  };
  ask({ ...aboutKeys("Evict", bucket), text: "Frees the space of these objects, unless they are pinned.", done: report });
}

function invalidate({ bucket }) {
  const text = "The next read of each of these keys asks the origin. An exclusive bucket keeps what was written here.";
  ask({ ...aboutKeys("Invalidate", bucket), text, done: () => toast("Invalidated") });
}

function flush({ bucket }, done) {
  const request = (fields) =>
    admin("POST", `/buckets/${bucket}/origin/flush`, fields, ["origin", "flush", bucket, "--wait"]);
  askForJob({ title: `Flush ${bucket}`, text: "Ships all changes that the origin lacks.", verb: "Flush", request, done });
}

function detach({ bucket, origin }, done) {
  const request = (query) => {
    const amberio = ["origin", "detach", bucket, ...(query.objects ? ["--objects", query.objects] : [])];
    return { ...admin("DELETE", `/buckets/${bucket}/origin`, {}, amberio), query, body: undefined };
  };
  ask({
    title: `Detach ${bucket}`,
    text: `The origin keeps its objects.${isShared(origin) ? " This bucket will be empty." : ""}`,
    fields: isShared(origin) ? [] : [choice("Its objects", "objects", DETACHMENTS)],
    verb: "Detach",
    isDangerous: true,
    request,
    done,
  });
}

function aboutKeys(verb, bucket) {
  return { title: `${verb} ${bucket}`, fields: [prefixField()], verb, request: onKeys(verb.toLowerCase(), bucket) };
}

/** Repeats the request with each step's cursor, until the last step or until the dialog is closed. */
function askForJob({ fields = [], ...dialog }) {
  const progress = h("p.hint", { role: "status" });
  const sendUntilAnswered = async (request) => {
    for (;;) {
      try {
        return await send(request);
      } catch (error) {
        if (error.status !== 503 || !progress.isConnected) throw error;
        fill(progress, `Waiting: ${error.message}`);
        await sleep(RETRY_MS);
      }
    }
  };
  const run = async (values) => {
    const total = { objects: 0, bytes: 0, failures: 0 };
    let step, firstFailure;
    fill(progress, "Starting …");
    do {
      const request = dialog.request({ ...values, cursor: step?.next_cursor });
      step = await sendUntilAnswered(step ? { ...request, amberio: undefined } : request); // Commands lists only the first
      const failures = Object.entries(step.failed ?? { ...step.missing, ...step.skipped });
      total.objects += step.objects;
      total.bytes += step.size_bytes;
      total.failures += failures.length;
      firstFailure ??= failures[0];
      fill(progress, `${counted(total.objects, "object")}, ${size(total.bytes)}`);
    } while (step.next_cursor != null && progress.isConnected);
    if (firstFailure) throw new Error(`${counted(total.failures, "object")} failed, first ${firstFailure.join(": ")}`);
    toast(`${step.next_cursor == null ? "Done" : "Stopped"}: ${progress.textContent}`);
  };
  ask({ ...dialog, fields: [...fields, progress], run });
}

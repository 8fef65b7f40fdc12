// A bucket's lifecycle rules. S3 replaces them as a whole, so each dialog begins by reading them again.

import { ask, input, show } from "../dialogs.js";
import { badge, button, h, iconButton, rowList, section, statusBadge } from "../dom.js";
import { counted, moment, size } from "../format.js";
import { admin, send } from "../requests.js";
import { read, replacement } from "./documents.js";

const PREVIEW_STEPS_MAX = 100;
const PREVIEW_PAGES_MAX = 20;

const rulesOf = async (bucket) => (await read(bucket, "lifecycle"))?.Rules ?? [];
const withRules = (bucket, Rules) => replacement(bucket, "lifecycle", Rules.length > 0 && { Rules });
const when = (action) => (action.Date ? `from ${action.Date.slice(0, 10)}` : `after ${counted(action.Days, "day")}`);

export async function lifecycle(title, bucket, done) {
  const rows = (await rulesOf(bucket)).map((rule) => rowOf(bucket, rule, done));
  const actions = { Preview: rows.length > 0 && (() => preview(bucket)), "Add rule": () => add(bucket, done) };
  return section(title, actions, rows);
}

function rowOf(bucket, rule, done) {
  const [verb, Status] = rule.Status === "Enabled" ? ["Disable", "Disabled"] : ["Enable", "Enabled"];
  const text = `${scopeOf(rule)}: ${effectsOf(rule)}.`;
  const change = (verb, changed) => async () => {
    const rules = (await rulesOf(bucket)).flatMap((each) => (each.ID === rule.ID ? changed : [each]));
    const request = () => withRules(bucket, rules);
    ask({ title: `${verb} ${rule.ID}`, text, verb, isDangerous: verb !== "Disable", request, done });
  };
  return [
    [h("b", rule.ID), " ", statusBadge(rule.Status), h("p.hint", text)],
    button(verb, change(verb, [{ ...rule, Status }]), "small"),
    iconButton("close", `Remove ${rule.ID}`, change("Remove", [])),
  ];
}

function scopeOf(rule) {
  const filter = rule.Filter?.And ?? rule.Filter ?? rule;
  const conditions = [
    filter.Prefix && `starting with ${filter.Prefix}`,
    ...[filter.Tags ?? filter.Tag ?? []].flat().map(({ Key, Value = "" }) => `tagged ${Key}=${Value}`),
    "ObjectSizeGreaterThan" in filter && `above ${size(filter.ObjectSizeGreaterThan)}`,
    "ObjectSizeLessThan" in filter && `below ${size(filter.ObjectSizeLessThan)}`,
  ].filter(Boolean);
  return conditions.length ? `Objects ${conditions.join(", ")}` : "All objects";
}

function effectsOf(rule) {
  const { Expiration: end, NoncurrentVersionExpiration: old, AbortIncompleteMultipartUpload: uploads } = rule;
  const kept = old?.NewerNoncurrentVersions ? `, except the newest ${old.NewerNoncurrentVersions}` : "";
  const effects = [
    ...(rule.Transitions ?? []).map((transition) => `origin ${when(transition)}`),
    ...(rule.NoncurrentVersionTransitions ?? []).map((each) => `origin old versions after ${each.NoncurrentDays} days`),
    (end?.Days || end?.Date) && `delete ${when(end)}`,
    end?.ExpiredObjectDeleteMarker && "remove delete markers that hide nothing",
    old && `delete old versions ${when({ Days: old.NoncurrentDays })}${kept}`,
    uploads && `abort uploads ${when({ Days: uploads.DaysAfterInitiation })}`,
  ];
  return effects.filter(Boolean).join("; ");
}

async function add(bucket, done) {
  const rules = await rulesOf(bucket);
  const days = { type: "number", min: 1, placeholder: "never" };
  const ruleOf = ({ ID, Prefix, current, old, uploads }) => ({
    ID,
    Status: "Disabled",
    Filter: { Prefix },
    ...(current && { Expiration: { Days: Number(current) } }),
    ...(old && { NoncurrentVersionExpiration: { NoncurrentDays: Number(old) } }),
    ...(uploads && { AbortIncompleteMultipartUpload: { DaysAfterInitiation: Number(uploads) } }),
  });
  ask({
    title: "Add a lifecycle rule",
    text: "A new rule is disabled. Preview what it would delete, and then enable it.",
    fields: [
      input("Name", "ID"),
      input("Prefix", "Prefix", { placeholder: "all objects" }),
      input("Days until objects are deleted", "current", days),
      input("Days until old versions are deleted", "old", days),
      input("Days until unfinished uploads are aborted", "uploads", days),
    ],
    verb: "Add",
    request: (values) => withRules(bucket, [...rules, ruleOf(values)]),
    done,
  });
}

function preview(bucket) {
  const request = ({ in_days }, after = undefined) => {
    const command = ["buckets", "lifecycle", bucket, "--disabled", "--in-days", in_days];
    return admin("GET", `/buckets/${bucket}/lifecycle`, { in_days, disabled: true, after }, command);
  };
  const run = async (values) => {
    const steps = [];
    let page = {};
    for (let left = PREVIEW_PAGES_MAX; left && page.next_after !== null && steps.length < PREVIEW_STEPS_MAX; left--) {
      page = await send(request(values, page.next_after));
      steps.push(...page.steps);
    }
    const isComplete = page.next_after === null && steps.length <= PREVIEW_STEPS_MAX;
    return { steps: steps.slice(0, PREVIEW_STEPS_MAX), isComplete };
  };
  ask({
    title: "Preview the rules",
    text: "What all rules would do, including those that are disabled. Nothing is changed.",
    fields: [input("Days from now", "in_days", { type: "number", min: 0, value: 30, required: true })],
    verb: "Show",
    request,
    run,
    done: showSteps,
  });
}

function showSteps({ steps, isComplete }) {
  const rows = steps.map((step) => [
    [step.key, h("p.hint", `${step.rule}: ${step.why}; due ${moment(step.due_ms)}`)],
    step.held_by ? badge(`held: ${step.held_by}`) : badge(step.action.replace("_", " "), "warn"),
  ]);
  show(`${isComplete ? "" : "At least "}${counted(steps.length, "step")} due`, [
    !isComplete && h("p.notice.warn", "This covers only the first keys. For all, use amberio buckets lifecycle."),
    rowList(rows),
  ]);
}

// Asks the evaluator of real requests what it would decide.

import { commandsOf } from "../commands.js";
import { $, badge, fill, fillTable, h } from "../dom.js";
import { exchange, iam, ifRefused, listIam, s3, send } from "../requests.js";

const S3_ARN = "arn:aws:s3:::";
const DECISIONS = {
  allowed: ["allowed", "good"],
  explicitDeny: ["denied", "bad"],
  implicitDeny: ["not allowed", "warn"],
};

export async function start() {
  const form = $("simulate");
  form.onsubmit = (event) => {
    event.preventDefault();
    return simulate(Object.fromEntries(new FormData(form)));
  };
  const users = await listIam("ListUsers", "Users");
  const named = decodeURIComponent(location.hash.slice(1));
  fill(
    form.elements.user,
    users.map((user) => h("option", { value: user.Arn, selected: user.UserName === named }, user.UserName)),
  );
  fillTable(
    $("decisions"),
    [],
    users.length ? "Choose a user and a resource of your account." : "Create a user first.",
  );
}

async function simulate({ user, actions, resource }) {
  fill($("trouble"));
  const arn = /^(arn:|\*$)/.test(resource) ? resource : S3_ARN + resource;
  const [bucket] = arn.startsWith(S3_ARN) ? arn.slice(S3_ARN.length).split("/") : [];
  const policy =
    bucket &&
    (await exchange(s3("GET", { bucket }, { query: { policy: "" } })).catch(ifRefused([400, 403, 404], null)));
  const request = iam("SimulatePrincipalPolicy", {
    PolicySourceArn: user,
    ActionNames: actions.match(/[^\s,]+/g),
    ResourceArns: [arn],
    ResourcePolicy: policy?.responseText,
  });
  const { EvaluationResults: results } = await send(request);
  fillTable($("decisions"), results.map(rowOf));
  const about = policy
    ? `The policy of the bucket ${bucket} was included.`
    : "There is no bucket policy that you may read, so none was included.";
  fill($("command"), h("p.hint", about), h("details", h("summary", "As a command"), commandsOf([request])));
}

function rowOf({ EvalActionName: action, EvalDecision: decision, Reason: reason, MissingContextValues: missing }) {
  return [
    action,
    badge(...DECISIONS[decision]),
    [reason, missing.length > 0 && h("p.hint", `A real request also depends on ${missing.join(", ")}.`)],
  ];
}

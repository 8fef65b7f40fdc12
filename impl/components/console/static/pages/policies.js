// Managed policies: those of the account, and the built-in ones.

import { ask, askToDelete, editor, input, show } from "../dialogs.js";
import { $, badge, button, copyable, fillFiltered, icon, iconButton, toast } from "../dom.js";
import { iam, listIam, send } from "../requests.js";

const VERSIONS_MAX = 5;
const EXAMPLE = {
  Version: "2012-10-17",
  Statement: [
    {
      Effect: "Allow",
      Action: ["s3:ListBucket", "s3:GetObject"],
      Resource: ["arn:aws:s3:::photos", "arn:aws:s3:::photos/*"],
    },
  ],
};

const isBuiltIn = (policy) => policy.Arn.startsWith("arn:aws:iam::aws:");

export async function start() {
  const request = (values) => iam("CreatePolicy", values);
  const fields = () => [input("Name", "PolicyName"), editor("Document", "PolicyDocument", EXAMPLE)];
  $("create").onclick = () => ask({ title: "Create policy", fields: fields(), verb: "Create", request, done: refresh });
  await refresh();
}

async function refresh() {
  const policies = await listIam("ListPolicies", "Policies");
  fillFiltered($("policies"), policies, { nameOf: (policy) => policy.PolicyName, rowOf, ifEmpty: "No policies." });
}

function rowOf(policy) {
  return [
    button([icon("policies"), policy.PolicyName], () => open(policy), "name"),
    isBuiltIn(policy) ? badge("built in") : badge("yours", "warn"),
    policy.AttachmentCount,
    !isBuiltIn(policy) && iconButton("delete", `Delete ${policy.PolicyName}`, () => remove(policy)),
  ];
}

/** The requests that delete the versions which are not in force, oldest first. */
async function removalsOfVersions({ Arn: PolicyArn }) {
  const unused = (await listIam("ListPolicyVersions", "Versions", { PolicyArn })).filter(
    (version) => !version.IsDefaultVersion,
  );
  unused.sort((one, other) => one.VersionId.slice(1) - other.VersionId.slice(1));
  return unused.map(({ VersionId }) => iam("DeletePolicyVersion", { PolicyArn, VersionId }));
}

async function open(policy) {
  const { Arn: PolicyArn, DefaultVersionId: VersionId, PolicyName: name } = policy;
  const text = (await send(iam("GetPolicyVersion", { PolicyArn, VersionId }))).PolicyVersion.Document;
  if (isBuiltIn(policy)) return show(name, copyable(JSON.stringify(JSON.parse(text), null, 2)));
  const request = (values) => iam("CreatePolicyVersion", { PolicyArn, ...values, SetAsDefault: true });
  const run = async (values) => {
    const removals = await removalsOfVersions(policy);
    if (removals.length + 1 >= VERSIONS_MAX) await send(removals[0]);
    await send(request(values));
    toast("The policy is in force");
  };
  ask({
    title: `Edit ${name}`,
    fields: [editor("Document", "PolicyDocument", JSON.parse(text))],
    verb: "Save",
    request,
    run,
    done: refresh,
  });
}

async function remove(policy) {
  if (policy.AttachmentCount)
    return show(`${policy.PolicyName} is in use`, "Detach it from its users, groups and roles first.");
  const requests = [...(await removalsOfVersions(policy)), iam("DeletePolicy", { PolicyArn: policy.Arn })];
  askToDelete(policy.PolicyName, "This cannot be undone.", requests, refresh);
}

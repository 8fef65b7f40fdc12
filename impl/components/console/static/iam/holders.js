// What all holders of policies share. `kind` is "User", "Group" or "Role", as in IAM's actions.

import { ask, choice, removalButton } from "../dialogs.js";
import { button, icon, iconButton, section } from "../dom.js";
import { moment } from "../format.js";
import { iam, listIam } from "../requests.js";

/** Its row in a table; `open` and `remove` get its name. */
export function holderRow(kind, holder, open, remove) {
  const name = holder[`${kind}Name`];
  return [
    button([icon(kind === "Role" ? "roles" : "users"), name], () => open(name), "name"),
    holder.Arn,
    moment(holder.CreateDate),
    iconButton("delete", `Delete ${name}`, () => remove(name)),
  ];
}

/** Each with its `name` and the request for its `removal`. */
export async function policiesOf(kind, name) {
  const own = { [`${kind}Name`]: name };
  const [attached, inline] = await Promise.all([
    listIam(`ListAttached${kind}Policies`, "AttachedPolicies", own),
    listIam(`List${kind}Policies`, "PolicyNames", own),
  ]);
  return [
    ...attached.map(({ PolicyName, PolicyArn }) => ({
      name: PolicyName,
      removal: iam(`Detach${kind}Policy`, { ...own, PolicyArn }),
    })),
    ...inline.map((PolicyName) => ({
      name: `${PolicyName} (inline)`,
      removal: iam(`Delete${kind}Policy`, { ...own, PolicyName }),
    })),
  ];
}

export async function policiesSection(kind, name, done) {
  const rows = (await policiesOf(kind, name)).map((policy) => [policy.name, removalButton(policy, done)]);
  const title = kind === "User" ? "Policies, besides those of its groups" : "Policies";
  return section(title, { "Attach policy": () => attach(kind, name, done) }, rows);
}

async function attach(kind, name, done) {
  const policies = (await listIam("ListPolicies", "Policies")).map((policy) => [policy.Arn, policy.PolicyName]);
  const request = ({ PolicyArn }) => iam(`Attach${kind}Policy`, { [`${kind}Name`]: name, PolicyArn });
  const fields = [choice("Policy", "PolicyArn", [["", "Choose one"], ...policies])];
  ask({ title: `Attach a policy to ${name}`, fields, verb: "Attach", request, done });
}

// Roles, with their policies and the callers that they trust.

import { ask, askToDelete, choice, editor, input, showDrawer } from "../dialogs.js";
import { $, copyable, facts, fillFiltered, h, section } from "../dom.js";
import { counted } from "../format.js";
import { holderRow, policiesOf, policiesSection } from "../iam/holders.js";
import { iam, ifRefused, listIam, send } from "../requests.js";

export async function start(identity) {
  $("create").onclick = () => create(`arn:aws:iam::${identity.arn.split(":")[4]}:root`);
  await refresh();
}

async function refresh() {
  fillFiltered($("roles"), await listIam("ListRoles", "Roles"), {
    nameOf: (role) => role.RoleName,
    rowOf: (role) => holderRow("Role", role, open, remove),
    ifEmpty: "No roles yet.",
  });
}

async function create(account) {
  const users = await listIam("ListUsers", "Users").catch(ifRefused([403], []));
  const callers = [[account, "Any user whose policy allows it"], ...users.map((user) => [user.Arn, user.UserName])];
  const request = ({ RoleName, AWS, hours }) => {
    const Statement = [{ Effect: "Allow", Principal: { AWS }, Action: "sts:AssumeRole" }];
    const AssumeRolePolicyDocument = JSON.stringify({ Version: "2012-10-17", Statement });
    return iam("CreateRole", { RoleName, AssumeRolePolicyDocument, MaxSessionDuration: hours * 3600 });
  };
  ask({
    title: "Create role",
    text: "To trust another account or an OpenID Connect issuer, edit the trust policy afterwards.",
    fields: [
      input("Name", "RoleName"),
      choice("Who may assume it", "AWS", [["", "Choose one"], ...callers]),
      input("Longest session, in hours", "hours", { type: "number", min: 1, max: 12, value: 1, required: true }),
    ],
    verb: "Create",
    request,
    done: ({ Role }) => Promise.all([refresh(), open(Role.RoleName)]),
  });
}

function open(RoleName) {
  return showDrawer(RoleName, async (done) => {
    const { Role: role } = await send(iam("GetRole", { RoleName }));
    const trust = JSON.parse(role.AssumeRolePolicyDocument);
    const edit = () =>
      ask({
        title: `Who may assume ${RoleName}`,
        fields: [editor("Trust policy", "PolicyDocument", trust)],
        verb: "Save",
        request: (values) => iam("UpdateAssumeRolePolicy", { RoleName, ...values }),
        done,
      });
    return [
      facts({ ARN: role.Arn, "Longest session": counted(role.MaxSessionDuration / 3600, "hour") }),
      await policiesSection("Role", RoleName, done),
      section("Who may assume it", { "Edit trust policy": edit }, h("pre", JSON.stringify(trust, null, 2))),
      h("div", "A trusted caller gets credentials with:", copyable(`amberio iam roles assume ${RoleName}`)),
    ];
  });
}

async function remove(RoleName) {
  const removals = (await policiesOf("Role", RoleName)).map((policy) => policy.removal);
  askToDelete(RoleName, "Its sessions end at once.", [...removals, iam("DeleteRole", { RoleName })], refresh);
}

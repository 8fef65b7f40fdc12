// Users and groups, with their keys, policies and memberships. `kind` is "User" or "Group", as in IAM's actions.

import { ask, askToDelete, choice, input, show, showDrawer } from "../dialogs.js";
import { $, badge, button, copyable, fillFiltered, fillTable, h, icon, iconButton, rowList } from "../dom.js";
import { moment } from "../format.js";
import { iam, listIam } from "../requests.js";

export async function start() {
  $("create-user").onclick = () => create("User");
  $("create-group").onclick = () => create("Group");
  await refresh();
}

async function refresh() {
  const users = await listIam("ListUsers", "Users");
  fillFiltered($("users"), users, {
    nameOf: (user) => user.UserName,
    rowOf: (user) => rowOf("User", user),
    ifEmpty: "No users yet.",
  });
  const groups = await listIam("ListGroups", "Groups");
  fillTable(
    $("groups"),
    groups.map((group) => rowOf("Group", group)),
    "No groups yet.",
  );
}

function rowOf(kind, holder) {
  const name = holder[`${kind}Name`];
  const link = button([icon("users"), name], () => showHolder(kind, name), "name");
  return [
    link,
    holder.Arn,
    moment(holder.CreateDate),
    iconButton("delete", `Delete ${name}`, () => remove(kind, name)),
  ];
}

function create(kind) {
  ask({
    title: `Create ${kind.toLowerCase()}`,
    fields: [input("Name", "name")],
    verb: "Create",
    request: ({ name }) => iam(`Create${kind}`, { [`${kind}Name`]: name }),
    done: (answer) => Promise.all([refresh(), showHolder(kind, answer[kind][`${kind}Name`])]),
  });
}

/** What a user or group has, each with its `name` and the request for its `removal`. */
async function belongingsOf(kind, name) {
  const own = { [`${kind}Name`]: name };
  const [attached, inline, keys, others] = await Promise.all([
    listIam(`ListAttached${kind}Policies`, "AttachedPolicies", own),
    listIam(`List${kind}Policies`, "PolicyNames", own),
    kind === "User" ? listIam("ListAccessKeys", "AccessKeyMetadata", own) : [],
    kind === "User" ? listIam("ListGroupsForUser", "Groups", own) : listIam("GetGroup", "Users", own),
  ]);
  return {
    keys: keys.map(({ AccessKeyId, Status }) => ({
      name: AccessKeyId,
      Status,
      removal: iam("DeleteAccessKey", { ...own, AccessKeyId }),
    })),
    policies: [
      ...attached.map(({ PolicyName, PolicyArn }) => ({
        name: PolicyName,
        removal: iam(`Detach${kind}Policy`, { ...own, PolicyArn }),
      })),
      ...inline.map((PolicyName) => ({
        name: `${PolicyName} (inline)`,
        removal: iam(`Delete${kind}Policy`, { ...own, PolicyName }),
      })),
    ],
    memberships: others.map(({ UserName, GroupName }) => ({
      name: UserName ?? GroupName,
      removal: iam("RemoveUserFromGroup", { UserName, GroupName, ...own }),
    })),
  };
}

async function remove(kind, name) {
  const removals = Object.values(await belongingsOf(kind, name))
    .flat()
    .map((each) => each.removal);
  const text =
    kind === "User" ? "Its keys stop working at once. Its objects stay." : "Its members lose the group's policies.";
  askToDelete(name, text, [...removals, iam(`Delete${kind}`, { [`${kind}Name`]: name })], refresh);
}

function showHolder(kind, name) {
  return showDrawer(name, async (done) => {
    const { keys, policies, memberships } = await belongingsOf(kind, name);
    const row = (each) => {
      const title = `Remove ${each.name}`;
      return [
        each.name,
        iconButton("close", title, () =>
          ask({ title, verb: "Remove", isDangerous: true, request: () => each.removal, done }),
        ),
      ];
    };
    const keyRow = (key) => [
      [h("code", key.name), " ", badge(key.Status.toLowerCase(), key.Status === "Active" ? "good" : "")],
      button(key.Status === "Active" ? "Disable" : "Enable", () => switchKey(name, key, done), "small"),
      row(key)[1],
    ];
    return [
      section("Policies", "Attach policy", () => attach(kind, name, done), policies.map(row)),
      kind === "User" && section("Access keys", "Create key", () => createKey(name, done), keys.map(keyRow)),
      section(
        kind === "User" ? "Groups" : "Members",
        kind === "User" ? "Add to group" : "Add user",
        () => join(kind, name, done),
        memberships.map(row),
      ),
      kind === "User" && h("a", { href: `simulator#${encodeURIComponent(name)}` }, `Find out what ${name} may do`),
    ];
  });
}

const section = (title, verb, add, rows) =>
  h(
    "div.card.stack",
    h("div.spread", h("h3", title), button(verb, add, "small")),
    rows.length ? rowList(rows) : h("p.hint", "None."),
  );

async function attach(kind, name, done) {
  const policies = (await listIam("ListPolicies", "Policies")).map((policy) => [policy.Arn, policy.PolicyName]);
  const request = ({ PolicyArn }) => iam(`Attach${kind}Policy`, { [`${kind}Name`]: name, PolicyArn });
  const fields = [choice("Policy", "PolicyArn", [["", "Choose one"], ...policies])];
  ask({ title: `Attach a policy to ${name}`, fields, verb: "Attach", request, done });
}

async function join(kind, name, done) {
  const other = kind === "User" ? "Group" : "User";
  const names = (await listIam(`List${other}s`, `${other}s`)).map((each) => each[`${other}Name`]);
  const request = (chosen) => iam("AddUserToGroup", { [`${kind}Name`]: name, ...chosen });
  const fields = [
    choice(
      other,
      `${other}Name`,
      names.map((each) => [each, each]),
    ),
  ];
  ask({
    title: kind === "User" ? `Add ${name} to a group` : `Add a user to ${name}`,
    fields,
    verb: "Add",
    request,
    done,
  });
}

function createKey(UserName, refreshed) {
  const done = ({ AccessKey: key }) => {
    const warning = h("p.notice.warn", "Copy the secret key now. It is never shown again.");
    show(`New key of ${UserName}`, [
      warning,
      h("div", "Access key", copyable(key.AccessKeyId)),
      h("div", "Secret key", copyable(key.SecretAccessKey)),
    ]);
    return refreshed();
  };
  ask({
    title: `Create a key for ${UserName}`,
    verb: "Create",
    request: () => iam("CreateAccessKey", { UserName }),
    done,
  });
}

function switchKey(UserName, { name, Status: was }, done) {
  const [verb, Status] = was === "Active" ? ["Disable", "Inactive"] : ["Enable", "Active"];
  ask({
    title: `${verb} ${name}`,
    verb,
    request: () => iam("UpdateAccessKey", { UserName, AccessKeyId: name, Status }),
    done,
  });
}

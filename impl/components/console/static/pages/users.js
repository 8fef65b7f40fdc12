// Users and groups, with their keys, policies and memberships. `kind` is "User" or "Group", as in IAM's actions.

import { ask, askToDelete, choice, input, removalButton, showDrawer } from "../dialogs.js";
import { $, fillFiltered, fillTable, h, section } from "../dom.js";
import { holderRow, policiesOf, policiesSection } from "../iam/holders.js";
import { keysOf, keysSection } from "../iam/keys.js";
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

const rowOf = (kind, holder) => holderRow(kind, holder, showHolder.bind(null, kind), remove.bind(null, kind));

function create(kind) {
  ask({
    title: `Create ${kind.toLowerCase()}`,
    fields: [input("Name", "name")],
    verb: "Create",
    request: ({ name }) => iam(`Create${kind}`, { [`${kind}Name`]: name }),
    done: (answer) => Promise.all([refresh(), showHolder(kind, answer[kind][`${kind}Name`])]),
  });
}

/** A user's groups or a group's users, each with its `name` and the request for its `removal`. */
async function membershipsOf(kind, name) {
  const own = { [`${kind}Name`]: name };
  const [action, field] = kind === "User" ? ["ListGroupsForUser", "Groups"] : ["GetGroup", "Users"];
  return (await listIam(action, field, own)).map(({ UserName, GroupName }) => ({
    name: UserName ?? GroupName,
    removal: iam("RemoveUserFromGroup", { UserName, GroupName, ...own }),
  }));
}

async function remove(kind, name) {
  const keys = kind === "User" ? keysOf({ UserName: name }) : [];
  const belongings = await Promise.all([keys, policiesOf(kind, name), membershipsOf(kind, name)]);
  const removals = belongings.flat().map((each) => each.removal);
  const text =
    kind === "User" ? "Its keys stop working at once. Its objects stay." : "Its members lose the group's policies.";
  askToDelete(name, text, [...removals, iam(`Delete${kind}`, { [`${kind}Name`]: name })], refresh);
}

function showHolder(kind, name) {
  return showDrawer(name, (done) =>
    Promise.all([
      policiesSection(kind, name, done),
      kind === "User" && keysSection({ UserName: name }, done),
      membershipsSection(kind, name, done),
      kind === "User" && h("a", { href: `simulator#${encodeURIComponent(name)}` }, `Find out what ${name} may do`),
    ]),
  );
}

async function membershipsSection(kind, name, done) {
  const [title, verb] = kind === "User" ? ["Groups", "Add to group"] : ["Members", "Add user"];
  const rows = (await membershipsOf(kind, name)).map((each) => [each.name, removalButton(each, done)]);
  return section(title, { [verb]: () => join(kind, name, done) }, rows);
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

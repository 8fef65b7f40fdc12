// Delta Sharing: shares, and the recipients who may read them.

import { ask, askToDelete, choice, input, show } from "../dialogs.js";
import { $, button, copyable, fillTable, h, iconButton } from "../dom.js";
import { moment } from "../format.js";
import { admin, send } from "../requests.js";

const sharing = (method, path, fields, amberio) =>
  admin(method, `/delta-sharing/${path}`, fields, ["sharing", ...amberio]);
const listed = (kind) => send(sharing("GET", kind, {}, [kind, "list"]));

export async function start() {
  const [shares, recipients] = await Promise.all(["shares", "recipients"].map(listed));
  $("create-share").onclick = createShare;
  $("create-recipient").onclick = () => createRecipient(shares);
  fillTable($("shares"), shares.map(shareRow), "No shares yet.");
  fillTable($("recipients"), recipients.map(recipientRow), "No recipients yet.");
}

const shareRow = ({ name, tables }) => [
  name,
  tables.map((table) => h("div", `${table.schema}.${table.name} `, h("span.hint", table.source))),
  deleteButton("shares", name, "Its recipients lose access at once. The tables stay."),
];

const recipientRow = ({ name, shares, networks, expires_ms }) => [
  name,
  shares.join(", "),
  networks.join(", ") || "any",
  moment(expires_ms),
  [button("New token", () => rotate(name)), deleteButton("recipients", name, "Its token and URLs stop working.")],
];

const deleteButton = (kind, name, text) =>
  iconButton("delete", `Delete ${name}`, () =>
    askToDelete(name, text, sharing("DELETE", `${kind}/${name}`, {}, [kind, "delete", name]), start),
  );

const createShare = () =>
  ask({
    title: "Create share",
    fields: [input("Name", "name")],
    verb: "Create",
    request: ({ name }) => sharing("POST", "shares", { name }, ["shares", "create", name]),
    done: start,
  });

function createRecipient(shares) {
  const options = shares.map(({ name }) => [name, name]);
  ask({
    title: "Create recipient",
    fields: [input("Name", "name"), choice("Share", "share", options)],
    verb: "Create",
    request: ({ name, share = "" }) =>
      sharing("POST", "recipients", { name, shares: [share] }, ["recipients", "create", name, "--share", share]),
    done: showProfile,
  });
}

const rotate = (name) =>
  ask({
    title: `New token for ${name}`,
    text: "The old token stops working at once.",
    verb: "Replace",
    isDangerous: true,
    request: () => sharing("POST", `recipients/${name}/rotate`, {}, ["recipients", "rotate", name]),
    done: showProfile,
  });

function showProfile(profile) {
  const advice = h("p", "Give this file to the recipient. It is never shown again.");
  show("Profile file", [advice, copyable(JSON.stringify(profile, null, 2))]);
  return start();
}

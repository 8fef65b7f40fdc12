// Access keys. Their `owner` is {UserName} or {Tenant}, as in IAM's parameters.

import { ask, removalButton, show } from "../dialogs.js";
import { button, copyable, h, section, statusBadge } from "../dom.js";
import { iam, listIam } from "../requests.js";

/** Each with its `name`, its `Status` and the request for its `removal`. */
export const keysOf = async (owner) =>
  (await listIam("ListAccessKeys", "AccessKeyMetadata", owner)).map(({ AccessKeyId, Status }) => ({
    name: AccessKeyId,
    Status,
    removal: iam("DeleteAccessKey", { ...owner, AccessKeyId }),
  }));

export async function keysSection(owner, done) {
  const rows = (await keysOf(owner)).map((key) => {
    const [verb, Status] = key.Status === "Active" ? ["Disable", "Inactive"] : ["Enable", "Active"];
    const request = () => iam("UpdateAccessKey", { ...owner, AccessKeyId: key.name, Status });
    return [
      [h("code", key.name), " ", statusBadge(key.Status)],
      button(verb, () => ask({ title: `${verb} ${key.name}`, verb, request, done }), "small"),
      removalButton(key, done),
    ];
  });
  return section("Access keys", { "Create key": () => create(owner, done) }, rows);
}

export const showNewKey = (name, key) =>
  show(`New key of ${name}`, [
    h("p.notice.warn", "Copy the secret key now. It is never shown again."),
    h("div", "Access key", copyable(key.AccessKeyId)),
    h("div", "Secret key", copyable(key.SecretAccessKey)),
  ]);

function create(owner, refresh) {
  const name = owner.UserName ?? owner.Tenant;
  const done = ({ AccessKey }) => {
    showNewKey(name, AccessKey);
    return refresh();
  };
  ask({ title: `Create a key for ${name}`, verb: "Create", request: () => iam("CreateAccessKey", owner), done });
}

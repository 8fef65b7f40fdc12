// Tenants and their own keys, for operators.

import { ask, askToDelete, input, showDrawer } from "../dialogs.js";
import { $, badge, button, facts, fillFiltered, h, icon, iconButton } from "../dom.js";
import { moment } from "../format.js";
import { keysSection, showNewKey } from "../iam/keys.js";
import { iam, listIam } from "../requests.js";

export async function start() {
  $("create").onclick = create;
  await refresh();
}

async function refresh() {
  const tenants = await listIam("ListTenants", "Tenants");
  fillFiltered($("tenants"), tenants, { nameOf: (tenant) => tenant.TenantName, rowOf, ifEmpty: "No tenants yet." });
}

function rowOf(tenant) {
  const { TenantName } = tenant;
  const isActive = tenant.Status === "Active";
  const [verb, Status] = isActive ? ["Suspend", "Inactive"] : ["Resume", "Active"];
  const change = {
    title: `${verb} ${TenantName}`,
    text: "A suspended tenant's keys and sessions are refused. Its data stays, as does what it has shared with others.",
    verb,
    isDangerous: isActive,
    request: () => iam("UpdateTenant", { TenantName, Status }),
    done: refresh,
  };
  const condition = "It must have no buckets, users, groups, roles or policies left.";
  const remove = () => askToDelete(TenantName, condition, iam("DeleteTenant", { TenantName }), refresh);
  return [
    button([icon("tenants"), TenantName], () => open(tenant), "name"),
    tenant.AccountId,
    isActive ? badge("active", "good") : badge("suspended", "warn"),
    moment(tenant.CreateDate),
    [button(verb, () => ask(change), "small"), iconButton("delete", `Delete ${TenantName}`, remove)],
  ];
}

function create() {
  ask({
    title: "Create tenant",
    text: "It gets a first key, which may do everything in its account.",
    fields: [input("Name", "TenantName")],
    verb: "Create",
    request: (values) => iam("CreateTenant", values),
    done: ({ Tenant, AccessKey }) => {
      showNewKey(Tenant.TenantName, AccessKey);
      return refresh();
    },
  });
}

const open = ({ TenantName, AccountId, CanonicalUserId }) =>
  showDrawer(TenantName, async (done) => [
    facts({ Account: AccountId, "Id in ACLs": CanonicalUserId }),
    await keysSection({ Tenant: TenantName }, done),
    h("p.hint", "Sign in with one of these keys to manage the tenant's buckets and users."),
  ]);

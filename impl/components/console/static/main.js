// Starts each page: signs the user in, sets up the frame, and runs the page's own script.

import { commandsOf } from "./commands.js";
import { show } from "./dialogs.js";
import { $, h } from "./dom.js";
import { shortName } from "./format.js";
import { admin, recent, send } from "./requests.js";
import { credentials, signIn, signOut } from "./signing.js";

/** Links are hidden from keys without these actions. That is for tidiness: the server decides each request. */
const NEEDS = {
  cluster: "admin:GetCluster",
  cache: "admin:ListOrigins",
  users: "iam:ListUsers",
  policies: "iam:ListPolicies",
  roles: "iam:ListRoles",
  tenants: "admin:ListTenants",
  simulator: "iam:SimulatePrincipalPolicy",
  audit: "admin:ListAuditEvents",
  verify: "admin:GetVerification",
};
const ACTIONS = [...Object.values(NEEDS), "admin:PutBucketQuota"];
const root = document.documentElement;

async function enter() {
  let identity;
  try {
    identity = await send(admin("GET", "/identity", { actions: ACTIONS.join(",") }));
  } catch (error) {
    if (error.status < 500) signOut();
    const isWrong = ["InvalidAccessKeyId", "SignatureDoesNotMatch"].includes(error.code);
    return welcome(isWrong ? "The access key or the secret key is wrong." : error.message);
  }
  const mayOpen = (page) => !NEEDS[page] || identity.allowed.includes(NEEDS[page]);
  if (!mayOpen(root.dataset.page)) return location.replace("buckets");
  for (const link of $("side").querySelectorAll("nav a")) link.hidden = !mayOpen(link.getAttribute("href"));
  $("who").textContent = identity.arn.endsWith(":root") ? identity.account : shortName(identity.arn);
  $("welcome").remove();
  $("console").hidden = false;
  $("side").querySelector("[aria-current]").scrollIntoView({ block: "nearest", inline: "center" });
  const { start } = await import(`./pages/${root.dataset.page}.js`);
  await start(identity).finally(() => $("content").removeAttribute("aria-busy"));
}

function welcome(complaint = "") {
  $("welcome").hidden = false;
  $("no-tls").hidden = isSecureContext;
  $("sign-in").querySelector(".error").textContent = complaint;
  $("sign-in").elements.key.focus();
}

$("sign-in").onsubmit = (event) => {
  event.preventDefault();
  const { key, secret, token } = event.target.elements;
  signIn(key.value.trim(), secret.value.trim(), token.value.trim());
  secret.value = "";
  return enter();
};

$("sign-out").onclick = () => {
  signOut();
  location.reload();
};

$("theme").onclick = () => {
  const isDark = root.dataset.theme
    ? root.dataset.theme === "dark"
    : matchMedia("(prefers-color-scheme: dark)").matches;
  localStorage.theme = root.dataset.theme = isDark ? "light" : "dark";
};

$("show-commands").onclick = () => {
  const about = h(
    "p.hint",
    "What this page has asked of the cluster, newest first. The lines take your key from AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY.",
  );
  show("Commands", [about, [...recent.values()].reverse().map((request) => commandsOf([request]))], "drawer");
};

$("skip").onclick = () => $("content").focus();

// Whatever fails is reported where the user is looking: in the topmost dialog, or else on the page.
addEventListener("unhandledrejection", ({ reason }) => {
  const place = [...document.querySelectorAll("dialog[open] .error")].at(-1) ?? $("trouble");
  place.textContent = reason?.message;
  place.scrollIntoView({ block: "nearest" });
});

if (localStorage.theme) root.dataset.theme = localStorage.theme;
if (credentials()) enter();
else welcome();

// Requests to the cluster. A request is a value: {service, method, path, query, headers, body}, and in `aws` and `amberio`
// the arguments with which these commands do the same. So what is shown (commands.js) is what is sent.

import { shortName } from "./format.js";
import { encode, queryText, signedHeaders, urlOf } from "./signing.js";

const RECENT_MAX = 20;

const ownerOf = ({ UserName, Tenant }) => (Tenant ? ["--tenant", Tenant] : [UserName]);

/** The arguments of `amberio iam` for those actions of IAM that it has a command for. */
const AMBERIO = {
  ListUsers: () => ["users", "list"],
  CreateUser: ({ UserName }) => ["users", "create", UserName],
  DeleteUser: ({ UserName }) => ["users", "delete", UserName],
  ListGroups: () => ["groups", "list"],
  CreateGroup: ({ GroupName }) => ["groups", "create", GroupName],
  DeleteGroup: ({ GroupName }) => ["groups", "delete", GroupName],
  AddUserToGroup: ({ GroupName, UserName }) => ["groups", "add", GroupName, UserName],
  RemoveUserFromGroup: ({ GroupName, UserName }) => ["groups", "remove", GroupName, UserName],
  CreateAccessKey: (key) => ["keys", "create", ...ownerOf(key)],
  UpdateAccessKey: (key) => ["keys", key.Status === "Active" ? "enable" : "disable", key.AccessKeyId, ...ownerOf(key)],
  DeleteAccessKey: (key) => ["keys", "delete", key.AccessKeyId, ...ownerOf(key)],
  ListRoles: () => ["roles", "list"],
  DeleteRole: ({ RoleName }) => ["roles", "delete", RoleName],
  ListTenants: () => ["tenants", "list"],
  CreateTenant: ({ TenantName }) => ["tenants", "create", TenantName],
  UpdateTenant: ({ TenantName, Status }) => ["tenants", Status === "Active" ? "resume" : "suspend", TenantName],
  DeleteTenant: ({ TenantName }) => ["tenants", "delete", TenantName],
  ListPolicies: () => ["policies", "list"],
  CreatePolicy: ({ PolicyName }) => ["policies", "put", PolicyName, "policy.json"],
  CreatePolicyVersion: ({ PolicyArn }) => ["policies", "put", shortName(PolicyArn), "policy.json"],
  DeletePolicy: ({ PolicyArn }) => ["policies", "delete", shortName(PolicyArn)],
  AttachUserPolicy: ({ PolicyArn, UserName }) => ["policies", "attach", shortName(PolicyArn), "--user", UserName],
  DetachUserPolicy: ({ PolicyArn, UserName }) => ["policies", "detach", shortName(PolicyArn), "--user", UserName],
  AttachGroupPolicy: ({ PolicyArn, GroupName }) => ["policies", "attach", shortName(PolicyArn), "--group", GroupName],
  DetachGroupPolicy: ({ PolicyArn, GroupName }) => ["policies", "detach", shortName(PolicyArn), "--group", GroupName],
  AttachRolePolicy: ({ PolicyArn, RoleName }) => ["policies", "attach", shortName(PolicyArn), "--role", RoleName],
  DetachRolePolicy: ({ PolicyArn, RoleName }) => ["policies", "detach", shortName(PolicyArn), "--role", RoleName],
  DecodeAuthorizationMessage: ({ EncodedMessage }) => ["explain", EncodedMessage],
};

/** This page's last requests that a command can stand for, oldest first. */
export const recent = new Map();

export class Refusal extends Error {
  constructor(status, code, message) {
    super(message || `The node answers with status ${status}.`);
    Object.assign(this, { status, code });
  }
}

/** A handler for `catch`: gives `value` for an answer with one of these statuses. */
export const ifRefused = (statuses, value) => (error) => {
  if (statuses.includes(error.status)) return value;
  throw error;
};

export function admin(method, path, fields = {}, amberio = undefined) {
  const input = method === "GET" ? { query: fields } : { body: JSON.stringify(fields) };
  return { service: "s3", method, path: `/_admin/v1${path}`, ...input, amberio };
}

export function s3(method, { bucket = "", key = "" }, more = {}) {
  const segments = key.split("/");
  const slash = segments.some((segment) => /^\.\.?$/.test(segment)) ? "%2F" : "/"; // or the browser resolves the dots
  return { service: "s3", method, path: `/${encode(bucket)}${key && "/"}${segments.map(encode).join(slash)}`, ...more };
}

export function iam(action, parameters = {}, service = "iam") {
  const dashed = (name) => name.replace(/(?<!^)[A-Z]/g, "-$&").toLowerCase();
  const given = Object.entries(parameters).filter(([, value]) => value != null);
  const form = given.flatMap(([name, value]) =>
    Array.isArray(value) ? value.map((item, at) => [`${name}.member.${at + 1}`, item]) : [[name, value]],
  );
  const options = given.flatMap(([name, value]) => [`--${dashed(name)}`].concat(value === true ? [] : value));
  const isExtension = action.includes("Tenant") || "Tenant" in parameters;
  const version = service === "iam" ? "2010-05-08" : "2011-06-15";
  return {
    service,
    method: "POST",
    path: "/",
    headers: { accept: "application/json", "content-type": "application/x-www-form-urlencoded" },
    body: queryText({ Action: action, Version: version, ...Object.fromEntries(form) }),
    aws: isExtension ? undefined : [service, dashed(action), ...options],
    amberio: AMBERIO[action] && ["iam", ...AMBERIO[action](parameters)],
  };
}

/** Resolves to the finished XMLHttpRequest, which unlike `fetch` reports an upload's progress. Rejects with a Refusal. */
export function exchange(request, { onSent, onReceived, signal } = {}) {
  remember(request);
  return new Promise((resolve, reject) => {
    signal?.throwIfAborted();
    const http = new XMLHttpRequest();
    http.open(request.method, urlOf(request));
    for (const [name, value] of Object.entries(signedHeaders(request))) http.setRequestHeader(name, value);
    // Browsers keep no lists. With this header, a shared bucket could not be browsed while its origin is down.
    const mayBeKept = ["GET", "HEAD"].includes(request.method) && !request.query?.["list-type"];
    if (mayBeKept) http.setRequestHeader("cache-control", "no-cache");
    http.upload.onprogress = (event) => onSent?.(event.loaded);
    http.onprogress = () => http.status === 200 && onReceived?.(http.responseText);
    http.onload = () => (http.status < 300 ? resolve(http) : reject(refusalOf(http)));
    http.onerror = () => reject(new Refusal(503, "Unreachable", "The node does not answer."));
    http.onabort = () => reject(signal?.reason);
    signal?.addEventListener("abort", () => http.abort());
    http.send(request.body);
  });
}

/** Resolves to the answer: the root element of XML, a value of JSON, or null. */
export async function send(request) {
  const http = await exchange(request);
  return http.responseText ? (http.responseXML?.documentElement ?? JSON.parse(http.responseText)) : null;
}

/** Calls back with each server-sent event, until the stream ends. `EventSource` cannot sign. */
export function listen(request, onEvent) {
  let seen = 0;
  const onReceived = (text) => {
    const events = text.split("\n\n").slice(seen, -1);
    seen += events.length;
    for (const event of events) onEvent(JSON.parse(event.slice("data: ".length)));
  };
  return exchange(request, { onReceived });
}

/** All items of an IAM listing, which are in its `field`. */
export async function listIam(action, field, parameters = {}) {
  const items = [];
  let page = {};
  do {
    page = await send(iam(action, { ...parameters, MaxItems: 1000, Marker: page.Marker }));
    items.push(...page[field]);
  } while (page.IsTruncated);
  return items;
}

/** The texts of an XML element's children, by name. */
export const fieldsOf = (element) =>
  Object.fromEntries([...element.children].map((child) => [child.localName, child.textContent]));

/** Does the work for all items, `width` at a time. */
export function inParallel(items, width, work) {
  const shared = items.values();
  const worker = async () => {
    for (const item of shared) await work(item);
  };
  return Promise.all(Array.from({ length: width }, worker));
}

export const sleep = (ms) => new Promise((resolve) => setTimeout(resolve, ms));

export function remember(request) {
  const name = (request.amberio ?? request.aws)?.join(" ");
  if (!name) return;
  recent.delete(name);
  recent.set(name, request);
  if (recent.size > RECENT_MAX) recent.delete(recent.keys().next().value);
}

function refusalOf(http) {
  const json = http.responseText.startsWith("{") ? JSON.parse(http.responseText) : {};
  const error =
    http.responseText.startsWith("<?xml") && http.responseXML
      ? fieldsOf(http.responseXML.documentElement)
      : (json.error ?? json.Error ?? {});
  return new Refusal(http.status, error.code ?? error.Code, error.message ?? error.Message);
}

// A bucket's documents: XML on the wire, and here the JSON that the AWS CLI takes. No element is lost on the way.

import { ifRefused, s3, send } from "../requests.js";

/** By query argument: the root element, and the AWS CLI's names of the command and of its option. */
const DOCUMENTS = {
  versioning: ["VersioningConfiguration", "bucket-versioning", "--versioning-configuration"],
  lifecycle: ["LifecycleConfiguration", "bucket-lifecycle-configuration", "--lifecycle-configuration"],
  "object-lock": ["ObjectLockConfiguration", "object-lock-configuration", "--object-lock-configuration"],
  encryption: ["ServerSideEncryptionConfiguration", "bucket-encryption", "--server-side-encryption-configuration"],
  policy: [null, "bucket-policy", "--policy"],
};
/** The elements that may be repeated, each with the name of its list. */
const LISTS = {
  "LifecycleConfiguration/Rule": "Rules",
  "ServerSideEncryptionConfiguration/Rule": "Rules",
  "Rule/Transition": "Transitions",
  "Rule/NoncurrentVersionTransition": "NoncurrentVersionTransitions",
  "And/Tag": "Tags",
  "BlockedEncryptionTypes/EncryptionType": "EncryptionType",
};
const NUMBER_OR_BOOLEAN = /Days|Years|ObjectSize|NewerNoncurrentVersions|ExpiredObjectDeleteMarker|BucketKeyEnabled/;

function request(method, bucket, name, command, { body, options = [] } = {}) {
  const aws = ["s3api", `${method.toLowerCase()}-${command}`, "--bucket", bucket, ...options];
  return s3(method, { bucket }, { query: { [name]: "" }, body, aws });
}

/** Resolves to the document, or to null if the bucket has none. */
export async function read(bucket, name) {
  const answer = await send(request("GET", bucket, name, DOCUMENTS[name][1])).catch(ifRefused([404], null));
  return answer instanceof Element ? valueOf(answer) : answer;
}

/** The request that replaces a document, or without a `value` deletes it. A policy is given as text. */
export function replacement(bucket, name, value) {
  if (!value) return request("DELETE", bucket, name, `bucket-${name}`);
  const [root, command, option] = DOCUMENTS[name];
  const [body, json] = root ? [xmlOf(root, value), JSON.stringify(value)] : [value, value];
  return request("PUT", bucket, name, command, { body, options: [option, json] });
}

function valueOf({ localName, children, textContent }) {
  if (!children.length && !/^(Filter|And|Rule)$|Configuration$/.test(localName))
    return NUMBER_OR_BOOLEAN.test(localName) ? JSON.parse(textContent) : textContent;
  const value = {};
  for (const child of children) {
    const list = LISTS[`${localName}/${child.localName}`];
    if (list) (value[list] ??= []).push(valueOf(child));
    else value[child.localName] = valueOf(child);
  }
  return value;
}

function xmlOf(name, value) {
  if (value === undefined) return "";
  if (Array.isArray(value)) return value.map((item) => xmlOf(name.replace(/s$/, ""), item)).join("");
  const content =
    typeof value === "object"
      ? Object.entries(value).map((child) => xmlOf(...child))
      : [String(value).replace(/[<>&\r]/g, (character) => `&#${character.charCodeAt(0)};`)];
  return `<${name}>${content.join("")}</${name}>`;
}

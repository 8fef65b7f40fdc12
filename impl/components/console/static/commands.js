// A request as lines for a shell. They take the key from the environment, so they never show a secret.

import { copyable, h } from "./dom.js";
import { UNSIGNED, credentials, region, urlOf } from "./signing.js";

const SHOWN_MAX = 3;

const quoted = (word) => (/^[\w@%+=:,./-]+$/.test(word) ? word : `'${String(word).replaceAll("'", "'\\''")}'`);
const line = (words) => words.map(quoted).join(" ");

/** A line for each of amberio, aws and curl that can make the request. */
export function linesOf(request) {
  return [
    request.amberio && line(["amberio", ...request.amberio, "--endpoint", location.origin]),
    request.aws && line(["aws", ...request.aws, "--endpoint-url", location.origin]),
    request.path && curl(request),
  ].filter(Boolean);
}

/** The lines of the first few requests, each with a button that copies it. */
export function commandsOf(requests) {
  const lines = new Set(requests.slice(0, SHOWN_MAX).flatMap(linesOf));
  const left = requests.length - SHOWN_MAX;
  return h("div.commands", [...lines].map(copyable), left > 0 && h("p.hint", `And ${left} more like these.`));
}

function curl(request) {
  const headers = { ...request.headers, ...(request.service === "s3" && { "x-amz-content-sha256": UNSIGNED }) };
  const words = ["-X", request.method, ...Object.entries(headers).flatMap((pair) => ["-H", pair.join(": ")])];
  if (request.body instanceof File) words.push("-T", `./${request.body.name}`);
  else if (request.body) words.push("--data-raw", request.body);
  const token = credentials()?.token ? ' -H "x-amz-security-token: $AWS_SESSION_TOKEN"' : "";
  const signer = `--aws-sigv4 aws:amz:${region}:${request.service} -u "$AWS_ACCESS_KEY_ID:$AWS_SECRET_ACCESS_KEY"`;
  return `curl ${signer}${token} ${line([...words, urlOf(request)])}`;
}

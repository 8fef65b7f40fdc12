// Uploads files with a progress bar each: large ones in parts, and each request again if the cluster asks for a retry.

import { $, fill, h, iconButton, toast } from "../dom.js";
import { counted, size, sum } from "../format.js";
import { exchange, fieldsOf, inParallel, remember, s3, send, sleep } from "../requests.js";

const PART_BYTES = 16 * 1024 * 1024;
const PARTS_MAX = 10_000;
const CONCURRENCY = 2;
const ATTEMPTS = 5;

let running = 0;
addEventListener("beforeunload", (event) => running && event.preventDefault());

/** Uploads pairs of a name and a File into a folder. Those that fail stay on the page, with the reason. */
export async function upload({ bucket, prefix }, files) {
  let done = 0;
  running++;
  await inParallel(files, CONCURRENCY, async ([name, file]) => {
    if (await uploadShown({ bucket, key: prefix + name }, file)) done++;
  });
  running--;
  toast(`Uploaded ${done} of ${counted(files.length, "file")}`);
}

/** The files that were dropped, also those within folders, as `upload` takes them. */
export const droppedFiles = ({ items }) => filesIn([...items].flatMap((item) => item.webkitGetAsEntry() ?? []));

async function filesIn(entries) {
  const files = [];
  for (const entry of entries) {
    if (entry.isFile) {
      files.push([entry.fullPath.slice(1), await new Promise(entry.file.bind(entry))]);
      continue;
    }
    const reader = entry.createReader();
    const next = () => new Promise(reader.readEntries.bind(reader));
    for (let some = await next(); some.length; some = await next()) files.push(...(await filesIn(some)));
  }
  return files;
}

async function uploadShown(object, file) {
  const stop = new AbortController();
  const bar = h("progress", { "aria-label": object.key, value: 0, max: file.size });
  const amount = h("span.hint");
  const cancel = () => {
    stop.abort();
    row.remove();
  };
  const row = $("uploads").appendChild(
    h("li", object.key, amount, iconButton("close", `Cancel ${object.key}`, cancel), bar),
  );
  const onSent = (bytes) => {
    bar.value = bytes;
    fill(amount, `${size(bytes)} of ${size(file.size)}`);
  };
  const headers = { "content-type": file.type || "application/octet-stream" };
  const whole = s3("PUT", object, {
    headers,
    body: file,
    aws: ["s3", "cp", `./${file.name}`, `s3://${object.bucket}/${object.key}`],
  });
  try {
    await (file.size > PART_BYTES ? inParts : patiently)(whole, { onSent, signal: stop.signal });
    row.remove();
    return true;
  } catch (error) {
    stop.abort();
    fill(amount, "failed");
    bar.replaceWith(h("span.error", { role: "alert" }, error.message));
    return false;
  }
}

async function inParts(whole, { onSent, signal }) {
  remember(whole);
  const { service, path, headers, body: file } = whole;
  const begun = await patiently({ service, path, method: "POST", query: { uploads: "" }, headers }, { signal });
  const uploadId = fieldsOf(begun.responseXML.documentElement).UploadId;
  const step = (method, body, partNumber) => ({ service, path, method, body, query: { uploadId, partNumber } });
  const partBytes = Math.max(PART_BYTES, Math.ceil(file.size / PARTS_MAX));
  const parts = Array.from({ length: Math.ceil(file.size / partBytes) }, (_, at) => ({ number: at + 1, sent: 0 }));
  const sendPart = async (part) => {
    const onPartSent = (bytes) => {
      part.sent = bytes;
      onSent(sum(parts, (each) => each.sent));
    };
    const body = file.slice((part.number - 1) * partBytes, part.number * partBytes);
    part.etag = (await patiently(step("PUT", body, part.number), { onSent: onPartSent, signal })).getResponseHeader(
      "etag",
    );
  };
  try {
    await inParallel(parts, CONCURRENCY, sendPart);
    const listed = parts.map((part) => `<Part><PartNumber>${part.number}</PartNumber><ETag>${part.etag}</ETag></Part>`);
    await patiently(step("POST", `<CompleteMultipartUpload>${listed.join("")}</CompleteMultipartUpload>`), { signal });
  } catch (error) {
    await send(step("DELETE")).catch(() => null); // the first error is the one to show
    throw error;
  }
}

/** All attempts have one invocation id, so the server applies a write only once. */
async function patiently(request, options) {
  const headers = { ...request.headers, "amz-sdk-invocation-id": crypto.getRandomValues(new Uint32Array(4)).join("-") };
  remember(request);
  for (let attempt = 1; ; attempt++) {
    try {
      return await exchange({ ...request, headers, aws: undefined }, options);
    } catch (error) {
      if (error.status !== 503 || attempt === ATTEMPTS) throw error;
      await sleep(250 * 2 ** attempt);
    }
  }
}

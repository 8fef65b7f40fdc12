// Lists a bucket's folders, objects and versions, page by page.

import { fieldsOf, s3, send } from "../requests.js";

const PAGE = 200;

const decode = (text) => text && decodeURIComponent(text.replaceAll("+", " "));

export const linkTo = (bucket, prefix = "") => `objects#${new URLSearchParams({ bucket, prefix })}`;

/** The request for the page after one with the fields `last`. */
export function listRequest({ bucket, prefix, delimiter = "/", withVersions }, last = {}) {
  const own = withVersions
    ? { versions: "", "key-marker": decode(last.NextKeyMarker), "version-id-marker": last.NextVersionIdMarker || null }
    : { "list-type": 2, "continuation-token": last.NextContinuationToken };
  const aws = withVersions
    ? ["s3api", "list-object-versions", "--bucket", bucket, `--prefix=${prefix}`]
    : ["s3", "ls", `s3://${bucket}/${prefix}`];
  return s3("GET", { bucket }, { query: { prefix, delimiter, "encoding-type": "url", "max-keys": PAGE, ...own }, aws });
}

/** Yields {entries, hasMore}. In each page, folders come first. */
export async function* listPages(what) {
  let last;
  do {
    const page = await send(listRequest(what, last));
    last = fieldsOf(page);
    const elements = [
      ...page.querySelectorAll("CommonPrefixes"),
      ...page.querySelectorAll("Contents, Version, DeleteMarker"),
    ];
    yield { entries: elements.map((element) => entryOf(what.bucket, element)), hasMore: last.IsTruncated === "true" };
  } while (last.IsTruncated === "true");
}

function entryOf(bucket, element) {
  const fields = fieldsOf(element);
  return {
    bucket,
    key: decode(fields.Key ?? fields.Prefix),
    versionId: fields.VersionId,
    sizeBytes: Number(fields.Size),
    modified: fields.LastModified,
    isFolder: element.localName === "CommonPrefixes",
    isMarker: element.localName === "DeleteMarker",
    isLatest: fields.IsLatest !== "false",
  };
}

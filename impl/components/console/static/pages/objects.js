// Browses a bucket. The folder is in the URL's fragment, so uploads go on while the user moves around.

import { showSettings } from "../bucket/settings.js";
import { ask, input } from "../dialogs.js";
import { $, badge, button, fill, fillTable, h, icon, iconButton, onTyped } from "../dom.js";
import { counted, moment, size } from "../format.js";
import { download, objectRequest, share, showObject } from "../objects/details.js";
import { linkTo, listPages } from "../objects/listing.js";
import { droppedFiles, upload } from "../objects/uploads.js";
import { inParallel, send } from "../requests.js";

const DELETE_CONCURRENCY = 4;

const selected = new Set();
let bucket, prefix, pages, rows;

export async function start() {
  addEventListener("hashchange", enter);
  onTyped($("filter"), refresh);
  $("deleted").onchange = refresh;
  $("more").onclick = showMore;
  $("delete-selected").onclick = () => remove([...selected]);
  $("new-folder").onclick = newFolder;
  $("settings").onclick = () => showSettings(bucket);
  acceptFiles();
  await enter();
}

function enter() {
  ({ bucket, prefix = "" } = Object.fromEntries(new URLSearchParams(location.hash.slice(1))));
  if (!bucket) return location.replace("buckets");
  document.title = `${bucket}/${prefix} · Amberio`;
  fill($("title"), bucket);
  fill($("about"), `s3://${bucket}/${prefix}`);
  const folders = prefix.split("/").slice(0, -1);
  const links = folders.map((name, at) =>
    h("a", { href: linkTo(bucket, `${folders.slice(0, at + 1).join("/")}/`) }, name || "(no name)"),
  );
  fill($("crumbs"), h("a", { href: "buckets" }, "Buckets"), h("a", { href: linkTo(bucket) }, bucket), links);
  $("crumbs").lastChild.setAttribute("aria-current", "location");
  $("filter").value = "";
  fillTable($("objects"), [], "…");
  return refresh();
}

function refresh() {
  pages = listPages({ bucket, prefix: prefix + $("filter").value, withVersions: $("deleted").checked });
  rows = [];
  selected.clear();
  $("delete-selected").hidden = true;
  fill($("trouble"));
  return showMore();
}

async function showMore() {
  const asked = pages;
  const { value: page } = await asked.next();
  if (asked !== pages || !page) return; // the user has moved on
  rows.push(...page.entries.filter((entry) => entry.isLatest && entry.key !== prefix).map(rowOf));
  fillTable($("objects"), rows, "Nothing here. Drop files or folders to upload them.");
  $("more").hidden = !page.hasMore;
}

function rowOf(entry) {
  const name = entry.key.slice(prefix.length);
  const object = { bucket, key: entry.key };
  const onchange = ({ target }) => {
    selected[target.checked ? "add" : "delete"](entry);
    $("delete-selected").hidden = !selected.size;
  };
  const box = h("input", { type: "checkbox", "aria-label": `Select ${name}`, onchange });
  const bin = iconButton("delete", `Delete ${name}`, () => remove([entry]));
  if (entry.isFolder) return [box, h("a.name", { href: linkTo(bucket, entry.key) }, icon("folder"), name), "", "", bin];
  const link = button([icon("file"), name], () => showObject(object, refresh), "name");
  if (entry.isMarker) return ["", link, badge("deleted"), moment(entry.modified), ""];
  const actions = [
    iconButton("download", `Download ${name}`, () => download(object)),
    iconButton("share", `Share ${name}`, () => share(object)),
    bin,
  ];
  return [box, link, size(entry.sizeBytes), moment(entry.modified), actions];
}

function acceptFiles() {
  $("upload").onclick = () => $("files").click();
  $("files").onchange = ({ target }) => {
    const files = [...target.files].map((file) => [file.name, file]);
    target.value = "";
    return upload({ bucket, prefix }, files).then(refresh);
  };
  document.ondragover =
    document.ondragleave =
    document.ondrop =
      async (event) => {
        event.preventDefault();
        $("drop").classList.toggle("over", event.type === "dragover");
        if (event.type === "drop")
          await upload({ bucket, prefix }, await droppedFiles(event.dataTransfer)).then(refresh);
      };
}

function remove(entries) {
  const removal = ({ bucket, key }) => objectRequest("DELETE", { bucket, key });
  const removeOne = async (entry) => {
    if (!entry.isFolder) return send(removal(entry));
    for await (const page of listPages({ bucket: entry.bucket, prefix: entry.key, delimiter: null })) {
      await inParallel(page.entries.map(removal), DELETE_CONCURRENCY, send);
    }
  };
  const ofFolders = entries.some((entry) => entry.isFolder) ? "A folder is deleted with everything in it. " : "";
  ask({
    title: `Delete ${entries.length === 1 ? entries[0].key : counted(entries.length, "item")}`,
    text: `${ofFolders}This cannot be undone, unless the bucket keeps versions.`,
    verb: "Delete",
    isDangerous: true,
    request: () =>
      entries.map((entry) =>
        entry.isFolder ? { aws: ["s3", "rm", "--recursive", `s3://${bucket}/${entry.key}`] } : removal(entry),
      ),
    run: () => inParallel(entries, DELETE_CONCURRENCY, removeOne),
    done: refresh,
  });
}

function newFolder() {
  const request = ({ name }) => objectRequest("PUT", { bucket, key: `${prefix}${name.replace(/\/$/, "")}/` });
  ask({ title: "New folder", fields: [input("Name", "name")], verb: "Create", request, done: refresh });
}

// Builds elements. Texts only ever become text nodes; the page's policy forbids parsing any as HTML.

const SVG_TAGS = new Set(["svg", "use", "polyline", "polygon", "rect"]);
const ROWS_MAX = 200;
const TOAST_MS = 4000;
const TYPING_MS = 200;

export const $ = (id) => document.getElementById(id);

/** An element: h("p.hint", {title: "…", onclick}, "text", child, [more]). What is false or null is left out. */
export function h(selector, ...children) {
  const [tag, ...classes] = selector.split(".");
  const element = SVG_TAGS.has(tag)
    ? document.createElementNS("http://www.w3.org/2000/svg", tag)
    : document.createElement(tag);
  element.classList.add(...classes.filter(Boolean));
  for (const [name, value] of Object.entries(children[0]?.constructor === Object ? children.shift() : {})) {
    if (typeof value === "function") element[name] = value;
    else if (value != null && value !== false) element.setAttribute(name, value);
  }
  return fill(element, children);
}

export function fill(element, ...children) {
  element.replaceChildren(...children.flat(Infinity).filter((child) => child != null && child !== false));
  return element;
}

/** As `fill`, but elements stay where they can, and with them the focus, a click in progress and a screen reader's place. */
export const patch = (element, ...children) => patchChildren(element, h("div", children));

function patchChildren(shown, wanted) {
  const children = [...wanted.childNodes];
  while (shown.childNodes.length > children.length) shown.lastChild.remove();
  children.forEach((child, at) => {
    const old = shown.childNodes[at];
    if (!old) return shown.append(child);
    if (old.nodeName !== child.nodeName || !child.attributes) return old.isEqualNode(child) || old.replaceWith(child);
    for (const name of old.getAttributeNames()) old.toggleAttribute(name, child.hasAttribute(name));
    for (const { name, value } of child.attributes) old.setAttribute(name, value);
    old.onclick = child.onclick;
    patchChildren(old, child);
  });
}

export const icon = (name) => h("svg.icon", { "aria-hidden": "true" }, h("use", { href: `#icon-${name}` }));
export const badge = (text, tone = "") => h(`span.badge.${tone}`, text);
export const statusBadge = (status) => badge(status.toLowerCase(), /^(Active|Enabled)$/.test(status) ? "good" : "");
export const button = (content, onclick, kind = "") => h(`button.${kind}`, { type: "button", onclick }, content);

export const iconButton = (name, label, onclick) =>
  h("button.quiet", { type: "button", "aria-label": label, title: label, onclick }, icon(name));

export const meter = (label, value, max) =>
  h(`progress.${value > 0.9 * max ? "bad" : ""}`, { "aria-label": label, value, max });

/** Names and their values; those without one are left out. */
export const facts = (named) =>
  h(
    "dl.facts",
    Object.entries(named).map(([name, value]) => (value ? [h("dt", name), h("dd", value)] : null)),
  );

/** A list whose rows are each a label and its buttons. */
export const rowList = (rows) =>
  h(
    "ul.rows",
    rows.map(([label, ...buttons]) => h("li.spread", h("span", label), h("span.buttons", buttons))),
  );

/** A card with a button for each of `actions`, by label. Its content is a sentence, an element, or rows for `rowList`. */
export function section(title, actions, content) {
  const buttons = Object.entries(actions).map(([label, act]) => act && button(label, act, "small"));
  if (Array.isArray(content)) content = content.length ? rowList(content) : "None.";
  return h(
    "div.card.stack",
    h("div.spread", h("h3", title), h("span.buttons", buttons)),
    typeof content === "string" ? h("p.hint", content) : content,
  );
}

/** Replaces the rows of a table (parts.html). A row is an array of its cells' contents. */
export function fillTable(table, rows, ifEmpty) {
  const columns = [...table.tHead.rows[0].cells];
  const made = rows.map((row) =>
    h(
      "tr",
      row.map((cell, at) => h("td", { class: columns[at].className }, cell)),
    ),
  );
  fill(table.tBodies[0], rows.length ? made : h("tr", h("td.empty", { colspan: columns.length }, ifEmpty)));
}

/** Shows the first of the items whose name contains what is typed into the page's filter. */
export function fillFiltered(table, items, { nameOf, rowOf, ifEmpty }) {
  const show = () => {
    const found = items.filter((item) => nameOf(item).toLowerCase().includes($("filter").value.toLowerCase()));
    const rows = found.slice(0, ROWS_MAX).map(rowOf);
    if (found.length > ROWS_MAX) rows.push([h("span.hint", `${found.length - ROWS_MAX} more; use the filter`)]);
    fillTable(table, rows, items.length ? "Nothing matches the filter." : ifEmpty);
  };
  onTyped($("filter"), show);
  show();
}

export function onTyped(input, act) {
  let timer;
  input.oninput = () => {
    clearTimeout(timer);
    timer = setTimeout(act, TYPING_MS);
  };
}

export function copyable(text) {
  const shown = h("pre", text);
  const copy = async () => {
    getSelection().selectAllChildren(shown);
    await (navigator.clipboard?.writeText(text) ?? document.execCommand("copy")); // no clipboard without TLS
    toast("Copied");
  };
  return h("div.copyable", shown, iconButton("copy", "Copy", copy));
}

export function toast(text) {
  const shown = $("toasts").appendChild(h("p", text));
  setTimeout(() => shown.remove(), TOAST_MS);
}

/** Hands the user a file. Its type is one that no browser displays, as its URL has the console's origin. */
export function save(name, parts) {
  const href = URL.createObjectURL(new Blob(parts, { type: "application/octet-stream" }));
  h("a", { href, download: name }).click();
  URL.revokeObjectURL(href);
}

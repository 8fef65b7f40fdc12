// Dialogs. The browser's own element keeps the focus inside, closes on Escape, and gives the focus back.

import { commandsOf } from "./commands.js";
import { button, fill, h, iconButton } from "./dom.js";
import { send } from "./requests.js";

/** Opens a dialog; the kind "drawer" is at the side. */
export function show(title, content, kind = "") {
  const top = h(
    "div.spread",
    h("h2", title),
    iconButton("close", "Close", () => dialog.close()),
  );
  const inner = h("div.stack", top, h("p.error", { role: "alert" }), content);
  const dialog = h(`dialog.${kind}`, { "aria-label": title, onclose: () => dialog.remove() }, inner);
  document.body.appendChild(dialog).showModal();
  return dialog;
}

/** Opens a drawer with what `render(refresh)` resolves to. */
export async function showDrawer(title, render) {
  const content = h("div.stack");
  const refresh = async () => fill(content, await render(refresh));
  show(title, content, "drawer");
  await refresh();
}

/**
 * Asks before a change, and shows it as commands. `request(values)` gives one request or several, from the `fields`.
 * They are sent, unless `run(values)` does the work. `done` then gets the last answer.
 */
export function ask({ title, text, fields = [], verb, isDangerous, request, run, done }) {
  const values = () => Object.fromEntries(new FormData(form));
  const requests = () => [request(values())].flat();
  const commands = h("div");
  const submit = h(`button.${isDangerous ? "danger" : "primary"}`, verb);
  const form = h(
    "form.stack",
    text && h("p", text),
    fields,
    h(
      "details",
      { open: fields.length < 3 && !fields.some((field) => field.querySelector("textarea")) },
      h("summary", "As a command"),
      commands,
    ),
    h(
      "div.buttons",
      button("Cancel", () => dialog.close()),
      submit,
    ),
  );
  form.oninput = () => fill(commands, commandsOf(requests()));
  form.onsubmit = async (event) => {
    event.preventDefault();
    submit.disabled = true;
    const answer = await (run ? run(values()) : sendAll(requests())).finally(() => (submit.disabled = false));
    dialog.close();
    await done?.(answer);
  };
  form.oninput();
  const dialog = show(title, form);
  form.querySelector("input, select, textarea")?.focus();
}

export const askToDelete = (name, text, request, done) =>
  ask({ title: `Delete ${name}`, text, verb: "Delete", isDangerous: true, request: () => request, done });

/** A button that asks, and then sends the request for the `removal`. */
export function removalButton({ name, removal }, done) {
  const dialog = { title: `Remove ${name}`, verb: "Remove", isDangerous: true, request: () => removal, done };
  return iconButton("close", dialog.title, () => ask(dialog));
}

export const input = (label, name, attributes = { required: true }) =>
  h(
    "label",
    label,
    h("input", { name, autocomplete: "off", autocapitalize: "off", spellcheck: "false", ...attributes }),
  );

export const editor = (label, name, json) =>
  h("label", label, h("textarea", { name, rows: 16, spellcheck: "false" }, json && JSON.stringify(json, null, 2)));

/** `options` are pairs of a value and its text. */
export const choice = (label, name, options, chosen = undefined) =>
  h(
    "label",
    label,
    h(
      "select",
      { name, required: true },
      options.map(([value, text]) => h("option", { value, selected: value === chosen }, text)),
    ),
  );

async function sendAll(requests) {
  let answer;
  for (const request of requests) answer = await send(request);
  return answer;
}

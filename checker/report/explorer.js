// Lets the reader of a report filter its anomalies, and step through the events around a refused one.
// explorer.py prepares the events, and refusal.html.j2 has the frame. Text from a run enters the page only as text
// nodes, through `element`; nothing here parses HTML.

const ROW_HEIGHT = 24; // pixels, as for `.events .event` in the style sheet
const LANE_WIDTH_MAX = 44;
const LANES_WIDTH_MAX = 240;
const CUT = " … "; // stands for the middle of a long value

function element(tag, css, ...children) {
  const made = document.createElement(tag);
  made.className = css;
  for (const child of children.flat(Infinity)) if (child) made.append(child);
  return made;
}

function shape(tag, attributes) {
  const made = document.createElementNS("http://www.w3.org/2000/svg", tag);
  for (const [name, value] of Object.entries(attributes)) made.setAttribute(name, value);
  return made;
}

const distinct = (values) => [...new Set(values)].sort((a, b) => a.localeCompare(b, "en", { numeric: true }));
const separated = (items) => items.map((item, index) => [index ? ", " : "", item]);

// Split the text of a compound value, such as "n1: {a, b}", into its opening, its items and its closing bracket.
// An item's name is its text in a set, its label in a record or function, and otherwise its position.
// Return null for any other text.
function split(text) {
  const [, opening, body, closing] = /^([^([{<]*[([{<])(.*)([)\]}>])$/s.exec(text) ?? [];
  if (!opening) return null;
  const items = new Map();
  let depth = 0, start = 0, label = "";
  for (const { 0: sign, index } of (body && `${body}, `).matchAll(/[([{<)\]}>]|[,:] /g)) {
    if (sign.length === 1) depth += "([{<".includes(sign) ? 1 : -1;
    else if (depth === 0 && sign === ": ") label ||= body.slice(start, index);
    else if (depth === 0) {
      const item = body.slice(start, index), name = closing === "}" ? item : label || items.size;
      if (items.has(name)) return null;
      items.set(name, item);
      [start, label] = [index + 2, ""];
    }
    if (depth < 0) return null;
  }
  return depth === 0 ? { opening, items, closing } : null;
}

// Return the text `after`, with the parts that differ from `before` marked as deleted and inserted.
function marked(before, after) {
  if (before === after) return after;
  const old = split(before), now = split(after);
  if (old && now && old.opening === now.opening && old.closing === now.closing) {
    const removed = [...old.items].filter(([name]) => !now.items.has(name)).map(([, item]) => element("del", "", item));
    const kept = [...now.items].map(([name, item]) =>
      old.items.has(name) ? marked(old.items.get(name), item) : element("ins", "", item));
    return [now.opening, separated([...kept, ...removed]), now.closing];
  }
  const found = /^[^:]*: /.exec(after)?.[0] ?? "", label = before.startsWith(found) ? found : "";
  return [label, element("del", "", before.slice(label.length)), " ", element("ins", "", after.slice(label.length))];
}

// Give each event its causes and effects, and `variables`: for each variable its text after the event, its text
// before the last change, and the event that made that change. The first state is not a change.
function link(events) {
  const byId = new Map(events.map((event) => [event.id, Object.assign(event, { effects: [] })]));
  let variables = new Map();
  for (const event of events) {
    event.causes = event.cause.map((id) => byId.get(id)).filter(Boolean);
    for (const cause of event.causes) cause.effects.push(event);
    variables = new Map(variables);
    for (const [name, text] of Object.entries(event.state ?? {})) {
      const before = variables.get(name)?.text;
      variables.set(name, { text, before, by: before === undefined ? null : event });
    }
    event.variables = variables;
  }
}

// Return a function that gives an event's fields as text, without those that are the same in all events.
function fieldsFormatter(events) {
  const values = new Map();
  for (const [name, text] of events.flatMap((event) => Object.entries(event.fields))) {
    (values.get(name) ?? values.set(name, []).get(name)).push(text);
  }
  const varying = new Set([...values].filter(([, all]) => all.length < 3 || new Set(all).size > 1).map(([n]) => n));
  return (event) => Object.entries(event.fields).filter(([n]) => varying.has(n)).map((f) => f.join(" ")).join(", ");
}

class Explorer {
  constructor(frame) {
    const { events, refused, state } = JSON.parse(frame.querySelector("script").textContent);
    link(events);
    Object.assign(this, { events, refused: events[refused], refusedState: state });
    const panes = [".events", ".step", ".state", "output"].map((css) => frame.querySelector(css));
    [this.list, this.step, this.state, this.count] = panes;
    const formulas = [...frame.parentNode.querySelectorAll(".formula")].map((formula) => formula.textContent);
    this.suspects = new Set(formulas.join(" ").match(/\w+/g));
    this.controls = Object.fromEntries([...frame.querySelectorAll("[name]")].map((each) => [each.name, each]));
    const { previous, next, node, kind, text } = this.controls, fieldsOf = fieldsFormatter(events);
    for (const event of events) {
      const role = event === this.refused ? "refused" : events.indexOf(event) > refused ? "later" : "";
      const cells = [element("b", "", event.kind), element("span", "soft", event.id), fieldsOf(event)];
      event.row = element("div", `event mono ${role}`, cells);
      event.row.onclick = () => this.select(event);
      const texts = [event.id, event.kind, event.raw, event.changes, Object.entries(event.fields).flat().join(" ")];
      event.text = texts.join("\n").toLowerCase();
    }
    for (const menu of [node, kind]) {
      menu.append(...distinct(events.map((event) => event[menu.name])).map((name) => new Option(name, name)));
    }
    this.filters = [node, kind, text];
    for (const filter of this.filters) filter.oninput = () => this.filter();
    previous.onclick = () => this.move(-1);
    next.onclick = () => this.move(1);
    this.controls.refused.onclick = () => this.select(this.refused);
    frame.hidden = false;
    this.selected = this.refused;
    this.filter();
  }

  // List the events that pass the filters. If the selected one does not, select the nearest earlier one that does.
  filter() {
    const [node, kind, text] = this.filters.map((filter) => filter.value);
    this.shown = this.events.filter((event) =>
      (!node || event.node === node) && (!kind || event.kind === kind) && event.text.includes(text.toLowerCase()));
    this.drawLanes();
    const position = this.events.indexOf(this.selected);
    this.show(this.shown.findLast((event) => this.events.indexOf(event) <= position) ?? this.shown[0]);
  }

  // Select an event, and clear the filters if they hide it.
  select(event) {
    if (this.shown.includes(event)) return this.show(event);
    for (const filter of this.filters) filter.value = "";
    this.selected = event;
    this.filter();
  }

  move(steps) {
    const event = this.shown[this.shown.indexOf(this.selected) + steps];
    if (event) this.show(event);
  }

  // Draw a lane for each node, a dot for each listed event, and an arrow from each listed cause to its effect.
  drawLanes() {
    const nodes = distinct(this.events.map((event) => event.node));
    const lane = Math.min(LANE_WIDTH_MAX, LANES_WIDTH_MAX / nodes.length), height = ROW_HEIGHT * this.shown.length;
    const x = (node) => lane * (nodes.indexOf(node) + 0.5);
    const points = new Map(this.shown.map((event, row) => [event, [x(event.node), ROW_HEIGHT * (row + 0.5)]]));
    const lanes = shape("svg", { width: lane * nodes.length, height, "aria-hidden": true });
    lanes.append(...nodes.map((node) => shape("path", { class: "track", d: `M${x(node)} 0v${height}` })));
    this.arrows = [];
    for (const [effect, [cx, cy]] of points) {
      for (const cause of effect.causes.filter((each) => points.has(each))) {
        this.arrows.push([cause, effect, lanes.appendChild(arrow(points.get(cause), [cx, cy]))]);
      }
    }
    for (const [event, [cx, cy]] of points) {
      lanes.append(shape("circle", { class: event === this.refused ? "event refused" : "event", cx, cy, r: 4 }));
    }
    const names = nodes.map((node) => Object.assign(element("span", "", node), { title: node }));
    this.list.style.setProperty("--lane", `${lane}px`);
    this.list.style.setProperty("--lanes", nodes.length);
    const rows = element("div", "rows", lanes, this.shown.map((event) => event.row));
    this.list.replaceChildren(element("div", "lanes", names), rows);
  }

  show(event) {
    const row = this.shown.indexOf(event);
    this.controls.previous.disabled = row <= 0;
    this.controls.next.disabled = row === this.shown.length - 1;
    const hidden = this.events.length - this.shown.length;
    this.count.value = `${row + 1} of ${this.shown.length} events${hidden ? `, ${hidden} hidden` : ""}`;
    this.step.replaceChildren(event ? this.describe(event) : element("p", "hint", "No event passes the filters."));
    this.state.replaceChildren(event ? this.describeState(event) : "");
    if (!event) return;
    this.selected = event;
    for (const each of this.shown) {
      each.row.ariaCurrent = each === event;
      each.row.classList.toggle("cause", event.causes.includes(each));
    }
    for (const [cause, effect, path] of this.arrows) path.classList.toggle("near", event === cause || event === effect);
    const top = ROW_HEIGHT * row, margin = 4 * ROW_HEIGHT, { scrollTop, clientHeight } = this.list;
    this.list.scrollTop = Math.min(Math.max(scrollTop, top + 2 * ROW_HEIGHT + margin - clientHeight), top - margin);
  }

  jump(event, text = `${event.kind} ${event.id}`) {
    const button = element("button", "jump", text);
    button.onclick = () => {
      this.select(event);
      this.list.focus({ preventScroll: true });
    };
    return button;
  }

  describe(event) {
    const outside = event.cause.filter((id) => !event.causes.some((cause) => cause.id === id));
    const causes = [...event.causes.map((each) => this.jump(each)), ...outside.map((id) => `${id} (not shown)`)];
    const line = (title, items) => items[0] && element("p", "", element("span", "soft", title), separated(items));
    const caption = (title, text) => text && element("p", "place", title, element("span", "mono", text));
    const fields = Object.entries(event.fields).map((field) => field.join(": ")).join(", ");
    const place = [event.file && `${event.file}:${event.line}`, event.time].filter(Boolean).join(" · ");
    return element("div", "",
      element("h4", "", `${event.kind} ${event.id} `, event === this.refused && element("span", "bad", "refused")),
      line("Caused by ", causes),
      line("Cause of ", event.effects.map((each) => this.jump(each))),
      caption("Log line ", place),
      event.raw && element("pre", "raw", event.raw),
      caption("Action ", event.action),
      event.action_text && element("pre", "", event.action_text),
      caption("Fields ", fields));
  }

  // The variables that the event has changed come first, and then those that a false condition names.
  describeState(event) {
    if (!event.state && event !== this.refused) return element("p", "hint", "The report has no state for this event.");
    const variables = new Map(event.variables);
    for (const [name, text] of Object.entries(event.state ? {} : this.refusedState)) {
      if (text !== variables.get(name)?.text) variables.set(name, { text });
    }
    const rank = ([name, { by }]) => (by === event ? 0 : this.suspects.has(name) ? 1 : 2);
    const rows = [...variables].sort((a, b) => rank(a) - rank(b)).map(([name, { text, before, by }]) => {
      const since = by && [" ", this.jump(by, `changed by ${by.kind} ${by.id}`)];
      if (by !== event) return [element("dt", "", name), element("dd", "", text, since)];
      const isWhole = !(before + text).includes(CUT); // otherwise the parts cannot be matched
      return [element("dt", "changed", name), element("dd", "", isWhole ? marked(before, text) : text)];
    });
    const guessed = event.guessed > 0 && ` and ${event.guessed} guessed ${event.guessed > 1 ? "steps" : "step"}`;
    return element("div", "",
      rows[0] && element("h4", "", event.state ? ["State after this event", guessed] : "State at the refusal"),
      event.changes.length > 0 && element("pre", "changes", event.changes.join("\n")),
      element("dl", "pair mono", rows));
  }
}

// Return an arrow between two dots. Within one lane it is bent, so that it does not hide behind the lane.
function arrow([x1, y1], [x2, y2]) {
  const [bendX, bendY] = [(x1 + x2) / 2 + (x1 === x2 ? 16 : 0), (y1 + y2) / 2];
  const angle = Math.atan2(y2 - bendY, x2 - bendX);
  const back = (length, turn = 0) => `${x2 - length * Math.cos(angle + turn)} ${y2 - length * Math.sin(angle + turn)}`;
  const head = `M${back(11, 0.28)}L${back(5)}L${back(11, -0.28)}`;
  return shape("path", { class: "edge", d: `M${x1} ${y1}Q${bendX} ${bendY} ${back(5)}${head}` });
}

const cards = [...document.querySelectorAll("details.card")];
const explorers = new Map();
for (const card of cards) {
  const frame = card.querySelector(".explorer");
  card.ontoggle = () => {
    if (frame && card.open && !explorers.has(frame)) explorers.set(frame, new Explorer(frame));
  };
  card.ontoggle();
}

// The left and right arrows move the explorer that has the focus, or else the first one in view.
// The up and down arrows move it only within its list of events, and otherwise scroll as usual.
document.onkeydown = (press) => {
  const { target } = press, upAndDown = target.matches(".events") && { ArrowUp: -1, ArrowDown: 1 };
  const steps = { ArrowLeft: -1, ArrowRight: 1, ...upAndDown }[press.key];
  if (!steps || press.altKey || press.ctrlKey || press.metaKey || target.matches("input, figure, .scroll, pre")) return;
  const inView = [...document.querySelectorAll("details[open] > .explorer")].filter((frame) => {
    const { top, bottom } = frame.getBoundingClientRect();
    return bottom > 0 && top < innerHeight;
  });
  const explorer = explorers.get(inView.find((frame) => frame.contains(target)) ?? inView[0]);
  explorer?.move(steps);
  if (explorer) press.preventDefault();
};

const keyFilter = document.querySelector("#key-filter");
if (keyFilter) {
  keyFilter.hidden = false;
  keyFilter.oninput = ({ target: { value } }) => {
    for (const card of cards) card.hidden = value !== "" && card.dataset.key !== value;
    for (const section of document.querySelectorAll(".anomalies")) {
      const first = section.querySelector("details.card:not([hidden])");
      section.hidden = !first;
      if (first) first.open = true;
    }
  };
}

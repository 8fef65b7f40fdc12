// Small charts, which stretch to the size of their element.

import { h } from "./dom.js";

const frame = (label, width, ...marks) =>
  h("svg.chart", { viewBox: `0 0 ${width} 100`, preserveAspectRatio: "none", role: "img", "aria-label": label }, marks);

/** A line over a filled area, from zero to the largest value. */
export function lineChart(label, values) {
  const top = Math.max(...values) || 1;
  const last = Math.max(values.length - 1, 1);
  const points = values.map((value, at) => `${at},${98 - (92 * value) / top}`).join(" ");
  return frame(
    label,
    last,
    values.length > 1 && [h("polygon", { points: `0,100 ${points} ${last},100` }), h("polyline", { points })],
  );
}

/** Bars from zero to `top`. Those at the positions in `marked` are red, and have the full height. */
export function barChart(label, values, top, marked) {
  const bars = values.map((value, x) => {
    const height = marked.includes(x) ? 100 : value && Math.max(4, (100 * value) / top);
    return h(`rect.${marked.includes(x) ? "bad" : ""}`, { x, y: 100 - height, width: 0.75, height });
  });
  return frame(label, values.length, bars);
}

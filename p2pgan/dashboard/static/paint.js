/** Theme colors for canvases, and shapes that distinguish states and networks without color. */

const mixer = document.createElement("canvas").getContext("2d", { willReadFrequently: true });
const known = new Map();
const schemes = ["(prefers-color-scheme: dark)", "(forced-colors: active)"].map((query) =>
  matchMedia(query),
);

/** A variable of the theme as `#rrggbb`, system colors included. */
export function color(variable) {
  if (!known.has(variable)) {
    mixer.fillStyle = getComputedStyle(document.documentElement).getPropertyValue(variable).trim();
    known.set(variable, mixer.fillStyle);
  }
  return known.get(variable);
}

/** Call `work` when the theme changes. */
export function onTheme(work) {
  for (const scheme of schemes) scheme.addEventListener("change", () => (known.clear(), work()));
}

/** Relative luminance as in WCAG, raised so that ratios are contrasts. */
const light = (channels) => {
  const [r, g, b] = channels.map((c) => (c / 255 <= 0.04 ? c / 3295 : ((c / 255 + 0.055) / 1.055) ** 2.4));
  return 0.2126 * r + 0.7152 * g + 0.0722 * b + 0.05;
};

/** Black or white, whichever reads better on a ground: the contrast is 4.58 at least. */
export const ink = (ground) => (light(rgb(ground)) > 0.229 ? "#000000" : "#ffffff");

const rgb = (hex) => [1, 3, 5].map((start) => parseInt(hex.slice(start, start + 2), 16));
const hex = (channels) => `#${channels.map((c) => c.toString(16).padStart(2, "0")).join("")}`;

/** Color of a score: 0 is the best, 1 the worst, whichever score it is. */
export const tone = (share) =>
  share < 0.5 ? ramp(2 * share, ["--better", "--middling"]) : ramp(2 * share - 1, ["--middling", "--worse"]);

/** Color of a share in [0, 1] between two of the theme, by default those of amounts; 16 steps. */
export function ramp(share, ends = ["--low", "--high"]) {
  const step = Math.round(15 * Math.min(1, Math.max(0, share)));
  const name = `${ends[0]} ${step}`;
  if (!known.has(name)) {
    const [low, high] = ends.map((end) => rgb(color(end)));
    const mixed = low.map((from, i) => Math.round(from + ((high[i] - from) * step) / 15));
    known.set(name, hex(mixed));
  }
  return known.get(name);
}

/** Corners of shapes with about the area of a circle of radius 1: states, then messages. */
export const CORNERS = {
  square: [[-0.85, -0.85], [0.85, -0.85], [0.85, 0.85], [-0.85, 0.85]],
  diamond: [[0, -1.25], [1.25, 0], [0, 1.25], [-1.25, 0]],
  triangle: [[0, -1.3], [1.2, 0.85], [-1.2, 0.85]],
  cross: [
    [0, -0.4], [0.75, -1.15], [1.15, -0.75], [0.4, 0], [1.15, 0.75], [0.75, 1.15],
    [0, 0.4], [-0.75, 1.15], [-1.15, 0.75], [-0.4, 0], [-1.15, -0.75], [-0.75, -1.15],
  ],
  dart: [[1.4, 0], [-1, 1], [-0.4, 0], [-1, -1]],
  tack: [[1, -1.2], [1, 1.2], [0.3, 1.2], [0.3, 0.35], [-1.2, 0.35], [-1.2, -0.35], [0.3, -0.35], [0.3, -1.2]],
  darts: [[1.5, 0], [0, 1], [0, 0.1], [-1.4, 1], [-1.4, -1], [0, -0.1], [0, -1]],
  cards: [[-1.1, -1.1], [0.4, -1.1], [0.4, -0.4], [1.1, -0.4], [1.1, 1.1], [-0.4, 1.1], [-0.4, 0.4], [-1.1, 0.4]],
  arrow: [[1.4, 0], [0.1, 1.1], [0.1, 0.35], [-1.3, 0.35], [-1.3, -0.35], [0.1, -0.35], [0.1, -1.1]],
  bar: [[-0.4, -1.2], [0.4, -1.2], [0.4, 1.2], [-0.4, 1.2]],
};

/** Add a shape to the path of a canvas, turned by an angle. */
export function trace(context, shape, x, y, r, angle = 0) {
  const corners = CORNERS[shape];
  if (!corners) {
    context.moveTo(x + r, y);
    context.arc(x, y, r, 0, 2 * Math.PI);
    return;
  }
  const [cos, sin] = [r * Math.cos(angle), r * Math.sin(angle)];
  const [last_x, last_y] = corners.at(-1);
  context.moveTo(x + cos * last_x - sin * last_y, y + sin * last_x + cos * last_y);
  // Closed by its last corner: `closePath` takes the longer the more shapes a path has.
  for (const [dx, dy] of corners) context.lineTo(x + cos * dx - sin * dy, y + sin * dx + cos * dy);
}

/** Add a quadratic curve to the path of a canvas. */
export function traceCurve(context, [ax, ay, cx, cy, bx, by]) {
  context.moveTo(ax, ay);
  context.quadraticCurveTo(cx, cy, bx, by);
}

/** A shape as a small picture for a legend; its name stands beside it. */
export function glyph(shape, filled) {
  const canvas = document.createElement("canvas");
  canvas.width = canvas.height = 32;
  canvas.setAttribute("aria-hidden", "true");
  const context = canvas.getContext("2d");
  context.beginPath();
  trace(context, shape, 16, 16, 10);
  context.lineWidth = 4;
  context.strokeStyle = context.fillStyle = filled;
  if (shape === "ring") context.stroke();
  else context.fill();
  return canvas;
}

/** Fit a canvas to its parent; coordinates are CSS pixels afterwards. */
export function fit(canvas, width, height) {
  const dots = Math.min(2, devicePixelRatio);
  canvas.width = width * dots;
  canvas.height = height * dots;
  // Desynchronized drawing triples the frame rate without a GPU.
  const context = canvas.getContext("2d", { desynchronized: true });
  context.setTransform(dots, 0, 0, dots, 0, 0);
  return context;
}

/** Places for the names of nodes, where they cover no node and no other name. */

export const LABEL_PX = 12;
const SPACE = 3; // pixels between a node and its label
const SIDES = [[0, 1], [0, -1], [1, 0], [-1, 0], [1, 1], [-1, 1], [1, -1], [-1, -1]];

/** A name with its middle left out where it is too long: its end tells it from others. */
export function shortened(name, most) {
  const kept = Math.floor((most - 1) / 2);
  return name.length <= most ? name : `${name.slice(0, kept)}…${name.slice(kept + 1 - most)}`;
}

/**
 * Set `label` of each wish's `mark` to the first of its `texts` that has room, or to null. Where a
 * node would go without, all but those in trouble make do with their next text.
 */
export function placeLabels(wishes, marks, frame, widthOf) {
  for (const kept of [3, 2, 1]) {
    const taken = marks.map((mark) => ({ x: mark.x, y: mark.y, wide: extent(mark), high: extent(mark) }));
    for (const { mark, texts, edges } of wishes) {
      mark.label = null;
      for (const text of mark.trouble ? texts : texts.slice(-kept)) {
        const box = room(mark, widthOf(text) / 2, edges, taken, frame);
        if (!box) continue;
        mark.label = { text, x: box.x, y: box.y, inside: box === mark, size: LABEL_PX };
        if (box !== mark) taken.push(box);
        break;
      }
    }
    // A node in a crowd of edges, such as a hub, gains nothing by the others' shorter texts.
    if (wishes.every(({ mark, edges }) => mark.label || !sides(edges).length)) return;
  }
}

const isSolid = ({ shape }) => shape === "circle" || shape === "square";

const extent = (mark) => mark.radius * (mark.image || isSolid(mark) ? 1 : 1.3);

/** The sides of a node, those farthest from its edges first; none where edges fan out. */
function sides(edges) {
  return SIDES.map(([dx, dy]) => {
    const near = edges.map((angle) => Math.cos(angle - Math.atan2(dy, dx)));
    return { dx, dy, near: Math.max(-1, ...near) + (dx && dy ? 0.25 : 0), fan: near.filter((cos) => cos > 0.9).length };
  }).filter(({ fan }) => fan <= 3).sort((a, b) => a.near - b.near);
}

/** A free box by its middle and half sides; the mark itself if the text fits on it. */
function room(mark, half, edges, taken, { width, height }) {
  if (!mark.image && isSolid(mark) && Math.max(half, 7.5) < 0.85 * mark.radius) return mark;
  const [wide, high] = [half + 2, LABEL_PX / 2 + 1];
  const isFree = ({ x, y }) =>
    x >= wide && y >= high && x <= width - wide && y <= height - high &&
    taken.every((box) => Math.abs(box.x - x) >= box.wide + wide || Math.abs(box.y - y) >= box.high + high);
  return sides(edges).map(({ dx, dy }) => {
    const away = extent(mark) + (dx && dy ? 0.1 : SPACE);
    return { x: mark.x + dx * (away + wide), y: mark.y + dy * (away + high), wide, high };
  }).find(isFree);
}

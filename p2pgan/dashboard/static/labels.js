/** Places for the names of nodes, where they cover no node, no other name and no short edge. */

export const LABEL_PX = 12;
const SPACE = 3; // pixels between a node and its label

/** Elide the middle of a long name, since names differ at their ends. */
export function shortened(name, most) {
  const kept = Math.floor((most - 2) / 2);
  return name.length <= most + 1 ? name : `${name.slice(0, kept)}…${name.slice(kept + 1 - most)}`;
}

/**
 * Set `label` of each wish's `mark` to the first of its `texts` that has room at one of its `sides`,
 * or to null. All take shorter texts if more nodes get a label that way.
 */
export function placeLabels(wishes, marks, frame, widthOf) {
  const fixed = [
    ...marks.map((mark) => ({ x: mark.x, y: mark.y, wide: extent(mark), high: extent(mark) })),
    ...frame.spared.map(([x, y]) => ({ x, y, wide: 0, high: 0 })),
  ];
  const rivals = wishes.map(({ mark }) => mark);
  let best = new Map();
  for (let kept = 4; kept > 0 && best.size < wishes.length; kept -= 1) {
    const [taken, labels] = [[...fixed], new Map()];
    for (const { mark, texts, sides, isHub } of wishes) {
      for (const text of new Set(isHub ? texts : texts.slice(-kept))) {
        const box = room(mark, widthOf(text) / 2, sides, taken, rivals, frame);
        if (!box) continue;
        labels.set(mark, { text, x: box.x, y: box.y, inside: box === mark, size: LABEL_PX });
        if (box !== mark) taken.push(box);
        break;
      }
    }
    if (labels.size > best.size) best = labels;
  }
  for (const { mark } of wishes) mark.label = best.get(mark) ?? null;
}

const isSolid = ({ shape }) => shape === "circle" || shape === "square";

const extent = (mark) => mark.radius * (mark.image || isSolid(mark) ? 1 : 1.3);

/** A free box by its middle and half sides; the mark itself if the text fits on it. */
function room(mark, half, sides, taken, rivals, { width, height }) {
  if (!mark.image && isSolid(mark) && Math.max(half, 7.7) < 0.85 * mark.radius) return mark;
  const [wide, high] = [half + 1.5, LABEL_PX / 2 + 0.5];
  const isFree = ({ x, y }) =>
    x >= wide && y >= high && x <= width - wide && y <= height - high &&
    taken.every((box) => Math.abs(box.x - x) >= box.wide + wide || Math.abs(box.y - y) >= box.high + high);
  // A label that is nearer to another named node would be read as its name.
  const isOwn = ({ x, y }) =>
    rivals.every((other) => Math.hypot(other.x - x, other.y - y) >= 0.95 * Math.hypot(mark.x - x, mark.y - y));
  return [SPACE, 0.1].flatMap((space) => sides.map((angle) => {
    const [dx, dy, away] = [Math.cos(angle), Math.sin(angle), extent(mark) + space];
    const longer = Math.max(Math.abs(dx), Math.abs(dy));
    return { x: mark.x + (dx / longer) * (away + wide), y: mark.y + (dy / longer) * (away + high), wide, high };
  })).find((box) => isOwn(box) && isFree(box));
}

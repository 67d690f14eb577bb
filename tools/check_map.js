/** Counts the faults of the map on a dashboard; `check_map.py` defines them. */
() => {
  const box = (x, y, wide, high) => new DOMRect(x - wide, y - high, 2 * wide, 2 * high);
  const holds = (r, [x, y]) => x >= r.left && x <= r.right && y >= r.top && y <= r.bottom;
  const meet = (a, b) => a.left < b.right && b.left < a.right && a.top < b.bottom && b.top < a.bottom;

  /** The page says where things are; the pixels of its canvases say what is seen of an edge. */
  function ofDashboard(host) {
    const { nodes, edges, width, height } = host.saved();
    const [below, , above] = [...host.querySelectorAll(".above")].map((canvas) => {
      const copy = new OffscreenCanvas(width, height).getContext("2d");
      copy.drawImage(canvas, 0, 0, width, height);
      const { data } = copy.getImageData(0, 0, width, height);
      return ([x, y]) => data[4 * (Math.floor(y) * width + Math.floor(x)) + 3];
    });
    const pen = [...host.querySelectorAll(".above")].at(-1).getContext("2d");
    return {
      frame: new DOMRect(0, 0, width, height),
      edges,
      isSeen: (point) => below(point) > 0 && above(point) < 128,
      nodes: nodes.map(({ x, y, radius, corners, image, label }) => {
        const half = radius * (corners && !image ? Math.max(...corners.flat().map(Math.abs)) : 1);
        const name = label && box(label.x, label.y, pen.measureText(label.text).width / 2, label.size / 2);
        return { body: box(x, y, half, half), label: name };
      }),
    };
  }

  const { frame, nodes, edges, isSeen } = ofDashboard(document.querySelector("#map"));
  const found = { overlaps: 0, hidden: 0, crossed: 0, named: nodes.filter(({ label }) => label).length, drawn: edges.length };

  const parts = nodes.flatMap((node) => [node.body, node.label].filter(Boolean).map((r) => ({ node, r })));
  parts.forEach(({ node, r }, i) => {
    found.overlaps += !holds(frame, [r.left, r.top]) || !holds(frame, [r.right, r.bottom]);
    found.overlaps += parts.slice(0, i).filter((other) => other.node !== node && meet(other.r, r)).length;
  });

  const columns = [];
  for (const { body } of nodes) {
    for (let x = Math.floor(body.left); x <= body.right; x += 1) (columns[x] ??= []).push(body.toJSON());
  }
  const inside = frame.toJSON();
  for (const [ax, ay, cx, cy, bx, by] of edges) {
    const steps = Math.ceil(Math.hypot(cx - ax, cy - ay) + Math.hypot(bx - cx, by - cy));
    let [whole, seen, isCrossed, last] = [0, 0, false, [ax, ay]];
    for (let step = 1; step <= steps; step += 1) {
      const t = step / steps;
      const [a, c, b] = [(1 - t) ** 2, 2 * t * (1 - t), t * t];
      const point = [a * ax + c * cx + b * bx, a * ay + c * cy + b * by];
      const length = Math.hypot(point[0] - last[0], point[1] - last[1]);
      last = point;
      const over = columns[Math.floor(point[0])]?.find((body) => holds(body, point));
      if (over && (holds(over, [ax, ay]) || holds(over, [bx, by]))) continue;
      whole += length;
      if (over) isCrossed = true;
      else if (holds(inside, point) && isSeen(point)) seen += length;
    }
    found.hidden += seen < Math.max(3, whole / 2);
    found.crossed += isCrossed;
  }
  return found;
}

"""What discriminators have forgotten, as a table and as a picture."""

from pathlib import Path
from typing import TYPE_CHECKING

import numpy as np

from p2pgan.inspect.pictures import save
from p2pgan.inspect.recognition import Recognitions
from p2pgan.inspect.tables import MEANING as MEANING
from p2pgan.inspect.tables import recognition_text as recognition_text
from p2pgan.paper import SCORES, color_bar, new_figure, ramp, short, styled

if TYPE_CHECKING:
    from matplotlib.figure import Figure

PICTURED_NODES = 10
"""Most nodes in the forgetting map."""


@styled()
def draw_recognition(recognitions: Recognitions, path: Path, title: str = "") -> None:
    """Writes a PNG of class recognition over time for the first nodes; dark is forgotten.

    Needs at least one measurement.

    Raises:
        RecordError: if the file cannot be written.
    """
    figure = recognition_figure(recognitions)
    figure.suptitle(title, fontsize=9)
    save(figure, path)


@styled()
def recognition_figure(recognitions: Recognitions) -> "Figure":
    """The figure of `draw_recognition`."""
    looks = recognitions.looks
    shown = list(recognitions.last)[:PICTURED_NODES]
    classes = max(len(known) for look in looks.values() for known in look.values())
    columns = min(2 if len(shown) == 4 else 3, len(shown))
    lines = -(-len(shown) // columns)
    figure = new_figure(1.05 * lines + 0.7, caption="What discriminators know of each class")
    all_axes = [figure.add_subplot(lines, columns, place + 1) for place in range(len(shown))]
    for node, axes in zip(shown, all_axes, strict=True):
        known_CT = np.full((classes, len(looks)), np.nan)
        for column, look in enumerate(looks.values()):
            if node in look:
                known_CT[:, column] = np.array(look[node], dtype=float)  # `None` is NaN
        picture = axes.imshow(
            known_CT,
            vmin=0,
            vmax=1,
            cmap=ramp(SCORES).reversed(),
            aspect="auto",
            interpolation="none",
        )
        axes.set_title(f"node {short(node, 10)}", fontsize=8)
        ends = sorted({0, len(looks) - 1}) if axes in all_axes[-columns:] else []
        axes.set_xticks(ends, [f"{list(looks)[end]:,}" for end in ends])
        axes.set_yticks(range(0, classes, -(-classes // 5)) if axes in all_axes[::columns] else [])
    bar = color_bar(axes, picture, ax=all_axes, location="top", shrink=0.7)
    bar.set_ticks([0, 0.5, 1], labels=["forgotten", "0.5", "known"])
    figure.supylabel("class", fontsize=9)
    figure.supxlabel("iterations", fontsize=9)
    return figure

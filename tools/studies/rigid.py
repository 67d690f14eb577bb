"""Draws images of rigid parts, on which a generator must keep straight lines.

There are three classes: grids, circuit boards and washers. As under an inspection camera, a part
lies at nearly the same place in every image, and most have a small flaw at a random place. They
also have stains and uneven light.
"""

import numpy as np
from PIL import Image, ImageDraw

SIDE = 64
CANVAS = 256
"""The side at which a part is drawn, before it is shrunk with smooth edges."""

FLAWED_SHARE = 0.7


def grid(draw: ImageDraw.ImageDraw, rng: np.random.Generator) -> None:
    draw.rectangle((0, 0, CANVAS, CANVAS), (170, 170, 165))
    left, top = rng.integers(12, size=2)
    for place in range(8, CANVAS, 40):
        draw.line((left + place, 0, left + place, CANVAS), (50, 50, 55), 9)
        draw.line((0, top + place, CANVAS, top + place), (50, 50, 55), 9)


def board(draw: ImageDraw.ImageDraw, rng: np.random.Generator) -> None:
    draw.rectangle((24, 48, 232, 208), (20, 100, 70))
    for top in range(68, 200, 24):
        draw.line((40, top, 216, top), (200, 170, 80), 5)
    for left in (56, 112, 168):
        top = rng.choice([76, 124])
        draw.rectangle((left, top, left + 34, top + 56), (25, 25, 30))


def washer(draw: ImageDraw.ImageDraw, rng: np.random.Generator) -> None:
    draw.regular_polygon((128, 128, 100), 6, rng.uniform(-10, 10), (160, 165, 180))
    draw.ellipse((84, 84, 172, 172), (40, 40, 40), (220, 220, 230), 8)


PARTS = (grid, board, washer)


def staining(rng: np.random.Generator) -> np.ndarray:
    """Returns a factor for each pixel: a slope of light, and a few dark, soft spots."""
    places = np.stack(np.mgrid[:SIDE, :SIDE], -1) / SIDE
    factors = 1 + (places - 0.5) @ rng.normal(0, 0.5, 2)
    for center in rng.random((rng.integers(1, 5), 2)):
        distances = np.linalg.norm(places - center, axis=-1) / rng.uniform(0.08, 0.25)
        factors *= 1 - rng.uniform(0.2, 0.6) * np.exp(-(distances**2))
    return factors[..., None]


def photograph(label: int, rng: np.random.Generator) -> np.ndarray:
    image = Image.new("RGB", (CANVAS, CANVAS), (40, 40, 40))
    draw = ImageDraw.Draw(image)
    PARTS[label](draw, rng)
    if rng.random() < FLAWED_SHARE:
        start = rng.uniform(56, 200, 2)
        draw.line((*start, *(start + rng.normal(0, 14, 2))), (235, 225, 215), 6)
    left, top = rng.uniform(0, 12, 2)
    box = (left, top, left + CANVAS - 12, top + CANVAS - 12)
    pixels = np.asarray(image.resize((SIDE, SIDE), Image.Resampling.LANCZOS, box))
    pixels = pixels * staining(rng)
    lit = pixels * rng.uniform(0.85, 1.1) + rng.normal(0, 2, (SIDE, SIDE, 1))
    return lit.round().clip(0, 255).astype(np.uint8)

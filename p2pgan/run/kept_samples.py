"""Samples of a node that saved none, made from its checkpoint."""

from dataclasses import dataclass
from functools import lru_cache
from pathlib import Path

from p2pgan.config.run import RunConfig
from p2pgan.config.toml import config_from, read_settings
from p2pgan.data.picture import png_sheet
from p2pgan.errors import P2PGanError
from p2pgan.gan.checkpoint import about_of, load
from p2pgan.gan.latents import images
from p2pgan.run.experiment import sample_noise
from p2pgan.run.plan import model_of


@dataclass(frozen=True)
class Made:
    """Images in one row of a PNG file."""

    png: bytes
    count: int
    iterations: int


def kept_samples(run_toml: Path, checkpoints: list[Path], iterations: float) -> Made | None:
    """What the newest checkpoint of at most so many iterations makes of the noise of all samples.

    Returns:
        `None`: none has a generator that can be read. A user's networks are never loaded for it.
    """
    known = [(about.iterations, about.sha256, p) for p in checkpoints if (about := about_of(p))]
    for made_at, digest, path in sorted(known, reverse=True):
        if made_at <= iterations and (made := _made(run_toml, path, digest)):
            return made
    return None


@lru_cache(maxsize=256)
def _made(run_toml: Path, path: Path, digest: str) -> Made | None:
    del digest  # tells a file from its successor in the cache
    try:
        config = config_from(read_settings(run_toml), at=str(run_toml))
        model = model_of(config)
        saved = load(path, model)
        count, noise = (
            config.samples.images or RunConfig().samples.images,
            sample_noise(config.seed),
        )
        made = images(model, saved.generator, count, noise, conditional=config.train.conditional)
    except P2PGanError:
        return None
    return Made(png_sheet(made.numpy(), count), count, saved.iterations)

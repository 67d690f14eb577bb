"""Finds out what the other daemons' images are like, so that all choose the same defaults."""

import bisect
import itertools
from collections import Counter
from collections.abc import Collection, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Any, Final

from p2pgan.config._model_kind import model_kind
from p2pgan.config.run import RunConfig
from p2pgan.config.toml import flat, tables_of
from p2pgan.daemon import joining
from p2pgan.daemon._meeting import held
from p2pgan.daemon.network.keys import Keyring, folder_of, is_local
from p2pgan.daemon.network.transport import Transport
from p2pgan.data.datasets import OWN
from p2pgan.data.images.sources import Survey
from p2pgan.errors import ConfigError, OverlayError, RemoteProtocolError, TransportError
from p2pgan.gan.models import BUILT_IN, model
from p2pgan.library.node_options import NodeOptions
from p2pgan.library.paths import data_dir
from p2pgan.overlay.graph import Overlay
from p2pgan.protocol.links._meeting import Meeting
from p2pgan.protocol.messages import MAX_LISTED, Findings, SiteImages
from p2pgan.record.rundir import RunDirectory
from p2pgan.run._situation import surveys_of
from p2pgan.run.images import Say
from p2pgan.run.systems import system_of
from p2pgan.text.escaping import shell_word
from p2pgan.text.wording import names_text
from p2pgan.types import COORDINATOR

_PLENTY: Final = 1_000
"""The images that a class of a running run is taken to have, since it is in use already."""


@contextmanager
def other_sites(
    config: RunConfig, given: Collection[str], options: NodeOptions, say: Say, *, is_new: bool
) -> Iterator[dict[str, Any]]:
    """Meets the run's other daemons, and yields what the resolver should know of their images.

    That is nothing if no default depends on them, or the settings are stored ones (not `is_new`).
    The node answers the others until the context ends, and its address is free again afterwards.
    """
    node, overlay = options.id or COORDINATOR, _overlay_to_meet(config, given) if is_new else None
    if overlay is None or node not in overlay.nodes:
        yield {}
        return
    address, keys = options.address or overlay.address(node), _keys(config, options, overlay, say)
    own = surveys_of(config, data_dir())
    is_unfit = not own and node != COORDINATOR
    if is_unfit or not address or not (keys or options.insecure or is_local(address)):
        yield {}  # starting the node reports what is wrong
        return
    # A user who has settled the classes need not tell their names.
    tells_classes = bool(own) and (config.train.conditional or "train.conditional" not in given)
    if tells_classes and not (config.train.conditional or config.classes):
        tells_classes = _has_large_class(config, own[0])
    classes = own[0].labels if tells_classes and not config.classes else Counter[str]()
    images = SiteImages(0, 0, has_color=False, has_classes=False)
    if own:
        (channels, *sides), labels, count = own[0]
        images = SiteImages(count, min(sides), channels > 1, tells_classes and bool(labels))
    neighbors = {peer: at for peer in overlay.neighbors(node) if (at := overlay.address(peer))}
    meeting, wait_s = Meeting(node, overlay.nodes, images, classes), config.daemon.wait_s
    told = "size, color and class names" if classes else "size and color"
    say(
        f"telling the other nodes the {told} of this node's images, and waiting up to {wait_s:g} s "
        "for theirs (`daemon.wait_s`)"
    )
    with held(meeting, partial(Transport, address, neighbors, say=say, keys=keys), wait_s):
        running = (_of_running(neighbors[peer], keys) for peer in [*meeting.running])
        sites = next(filter(None, running), None)
        if sites is None and meeting.unheard:
            say(f"warning: the model is chosen without the images of {names_text(meeting.unheard)}")
        sites = sites or _surveys(meeting.findings, config.classes)
        yield {"sites": sites, "has_met": True} if sites else {}


def _has_large_class(config: RunConfig, survey: Survey) -> bool:
    """Returns whether a class has enough training images for `site.min_patients`, if it applies."""
    if config.model is not None and not model_kind(config.model).is_joint:
        return True
    largest = max(survey.labels.values(), default=0)
    return largest * (1 - config.site.test_share) >= config.site.min_patients


def check_classes(config: RunConfig, given: Collection[str]) -> None:
    """Raises a `ConfigError` if the others have chosen classes that lack some of this node's."""
    if "classes" in given or not (config.train.conditional and config.classes and config.data):
        return
    own = {name for survey in surveys_of(config, data_dir()) for name in survey.labels}
    if missing := own - {*config.classes}:
        option = shell_word(f"classes={','.join(sorted({*config.classes, *own}))}")
        raise ConfigError(
            message="the other nodes have begun without this one, and their run lacks its classes "
            f"{names_text(missing)}",
            at="--data",
            hint=f"start all nodes again, together or with `--set {option}`",
        )


def _overlay_to_meet(config: RunConfig, given: Collection[str]) -> Overlay | None:
    """Returns the run's whole overlay, or `None` if no default depends on the others' images."""
    has_sites = config.data is not None or config.dataset == OWN
    is_tuned = config.defaults == "best" and config.revision > 5 and not config.privacy.is_on
    has_open_classes = not config.classes and (
        config.train.conditional or "train.conditional" not in given
    )
    is_open = config.model is None or (model_kind(config.model).is_site_model and has_open_classes)
    if has_sites and is_tuned and is_open and not config.start_from:
        with suppress(OverlayError):  # preparing the run reports it
            system = system_of(config)
            overlay = system.with_hubs(system.overlay())
            return overlay if 1 < len(overlay.nodes) <= MAX_LISTED else None
    return None


def _keys(config: RunConfig, options: NodeOptions, overlay: Overlay, say: Say) -> Keyring | None:
    if options.out is None and config.keys == "auto":
        return None
    folder = folder_of(config.keys, RunDirectory(options.out or Path()).keys)
    node = options.id or COORDINATOR
    return None if folder is None else Keyring(folder, node, overlay.public_keys, say)


def _surveys(findings: Findings, named: Collection[str]) -> list[Survey]:
    """Returns the sites' images as a simulation surveys them, with the shape of all together."""
    sites = [site for site in findings.sites if site and site.side]
    if not sites:
        return []
    sides, counts = zip(*sorted((site.side, site.count) for site in sites), strict=True)
    below = [*itertools.accumulate(counts)]
    side = sides[min(bisect.bisect(below, below[-1] // 2), len(sides) - 1)]  # the median image's
    shape = (3 if any(site.has_color for site in sites) else 1, side, side)
    classes = named or findings.classes or ()

    def labels(site: SiteImages) -> Counter[str]:
        each = max(1, round(site.count / max(1, len(classes))))
        return Counter(dict.fromkeys(classes if site.has_classes else (), each))

    return [Survey(shape, labels(site), site.count) for site in sites]


def _of_running(address: str, keys: Keyring | None) -> list[Survey]:
    """Returns a survey that leads to the model and the classes of the running node at `address`."""
    with suppress(TransportError, RemoteProtocolError, ConfigError):
        told = flat(tables_of(joining.ask(address, joining.WORD_S, keys).config, address))
        name, classes = str(told.get("model")), told.get("classes")
        if name in BUILT_IN or model_kind(name).side:
            is_used = told.get("train.conditional") is True
            names = classes if is_used and isinstance(classes, list) else []
            labels = Counter(dict.fromkeys(map(str, names), _PLENTY))
            return [Survey(model(name).image_shape, labels)]
    return []

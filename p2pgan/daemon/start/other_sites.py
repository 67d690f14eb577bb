"""Meets the other daemons of a new run, so that all choose the same defaults and begin together."""

import bisect
import itertools
import math
from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Mapping
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Any, Final, NamedTuple

from msgspec import UNSET
from msgspec.structs import replace

from p2pgan import image_product
from p2pgan.config.image_form import ANY, MASK_KEYS, SQUARE, aspect_text, ratio_of, units_of
from p2pgan.config.model_kind import model_kind
from p2pgan.config.run import RunConfig
from p2pgan.config.scorers import RANDOM, SCORERS
from p2pgan.config.toml import flat, tables_of, told_form, with_settings
from p2pgan.daemon import joining
from p2pgan.daemon.meeting import READING_PATIENCE, Attendance
from p2pgan.daemon.network.keys import Keyring, is_local
from p2pgan.daemon.network.sockets import allow_descriptors
from p2pgan.daemon.network.transport import Transport
from p2pgan.daemon.start.arrival import AgreedStart, NodeStart
from p2pgan.daemon.start.group import terms_of
from p2pgan.daemon.start.node_options import NodeOptions
from p2pgan.daemon.startup import key_folder
from p2pgan.data.datasets import OWN
from p2pgan.data.surveys import CLASSES_MAX, Survey, is_color_run
from p2pgan.errors import ConfigError, DataError, OverlayError, RemoteProtocolError, TransportError
from p2pgan.gan.models import BUILT_IN, fitting_site_model, model, task_of
from p2pgan.gan.scoring import hub
from p2pgan.mixing.averaging import rounded_up
from p2pgan.overlay.graph import Overlay
from p2pgan.overlay.group_file import listed_in
from p2pgan.paths import data_dir
from p2pgan.plan import compatibility
from p2pgan.plan.facts import check_images
from p2pgan.plan.implied import with_model
from p2pgan.plan.plan import classes_of
from p2pgan.plan.reading import held_images, patient_limit, wants_masks
from p2pgan.plan.resolver import resolve
from p2pgan.plan.situation import Situation
from p2pgan.plan.systems import system_of
from p2pgan.protocol.links.charter import Taker
from p2pgan.protocol.links.meeting import NO_IMAGES, READING, Meeting, Proposal
from p2pgan.protocol.messages import MAX_LISTED, MAX_MASK_MARKS, Findings, SiteImages
from p2pgan.record.parts import is_there
from p2pgan.record.rundir import RunDirectory, note_waiting
from p2pgan.text.escaping import printable, shell_word
from p2pgan.text.notes import Say, reading_progress, unheard
from p2pgan.text.wording import names_text
from p2pgan.types import COORDINATOR
from p2pgan.user_code import is_own

_PLENTY: Final = 1_000
"""The images that a class of a running run is taken to have, since it is in use already."""

_LOG_STEPS, _SHARE_STEPS = 10_000, 120
"""The scales of `SiteImages.log_ratio` and `SiteImages.color_share`."""


class Others(NamedTuple):
    """What a daemon has learned from the other nodes of its run."""

    sites: list[Survey]
    """Their images, for the resolver; empty if it has met none."""
    form: dict[str, Any]
    """What the run has settled of its scorer, its masks and the table `site`, by dotted key."""
    waiting: Attendance | None = None
    """The meeting, if the node should stay in it until all are ready (`daemon.start_wait_s`)."""


@contextmanager
def other_sites(
    config: RunConfig,
    given: Collection[str],
    options: NodeOptions,
    arrival: NodeStart,
    say: Say,
    *,
    is_new: bool,
) -> Iterator[Others]:
    """Meets the run's other daemons, and yields what the resolver should know of their images.

    That is nothing if no default depends on them, or the settings are stored ones (not `is_new`).
    The node answers the others until the context ends, and its address is free again afterwards.
    """
    node, compares = options.id or COORDINATOR, is_new and _depends_on_others(config, given)
    waits, start = arrival.waits, arrival.start
    overlay = _overlay_to_meet(config) if compares or waits or arrival.continues else None
    if overlay is None or node not in overlay.nodes:
        yield Others([], {})
        return
    address = options.address or overlay.address(node)
    keys = _keyring_for(config, options, overlay, arrival.node, say, arrival.old_keys)
    own = image_product.surveys_of(config, data_dir()) if compares else []
    is_unfit = compares and not own and node != COORDINATOR
    needs_room = waits and not (options.resume or arrival.replaces_run)
    has_run = needs_room and options.out and is_there(RunDirectory(options.out).node_events(node))
    if is_unfit or has_run or not address or not (keys or options.insecure or is_local(address)):
        yield Others([], {})  # starting the node reports what is wrong
        return
    neighbors = {peer: at for peer in overlay.neighbors(node) if (at := overlay.address(peer))}
    proposal = Proposal(
        edition=config.edition,
        start=(start and start.offer) or UNSET,
        is_resumed=options.resume or UNSET,
    )
    unites = is_new and not (compares or arrival.continues) and _names_own_classes(config)
    first = READING if compares or unites else NO_IMAGES
    meeting = Meeting(node, overlay.nodes, first, (), terms_of(config), proposal)
    allow_descriptors()
    transport = partial(
        Transport, address, neighbors, say=say, keys=keys, is_insecure=options.insecure
    )

    def note(text: str) -> None:
        note_waiting(options.out or Path("runs"), text and f"`{node}` is {text}")

    with Attendance(meeting, transport, config.daemon, say, note) as attendance:
        others = Others([], {})
        if compares:
            alone = replace(config, start_from=None)
            images, classes = _introduction(alone, given, own, say, is_hub=node == COORDINATOR)
            marks = image_product.shortened(own[0].mask_marks) if own else []
            attendance.compare(images, classes, _units(config, own, images), marks)
            others = _learned(config, given, own, meeting, _begun(meeting, neighbors, keys), say)
        elif unites:
            attendance.compare(NO_IMAGES, _classes_alone(config, given, say), ())
        elif arrival.continues:
            attendance.gather(config.classes if config.privacy.is_on else ())
        if start is not None and (compares or arrival.continues):
            _get_start(start, attendance, say)
            attendance.giver = start.giver(overlay.nodes)
        yield others._replace(waiting=attendance) if waits or arrival.continues else others


def _get_start(start: AgreedStart, attendance: Attendance, say: Say) -> None:
    """Makes `start` the one that the meeting has agreed on, which a neighbor may have to send."""
    meeting = attendance.meeting
    fingerprint, edition = meeting.start, meeting.findings.edition or ""
    if not meeting.has_begun:
        start.warn_of(meeting.findings.start or None)
    if start.agree(fingerprint, () if meeting.has_begun else meeting.absent):
        say(printable(f"asking the neighbors for the generator {fingerprint}"))
        attendance.fetch(Taker(edition, fingerprint, lambda file: start.accept(file, fingerprint)))


def _units(config: RunConfig, own: list[Survey], images: SiteImages) -> tuple[str, ...]:
    """Returns the units that a node tells. One that follows the others tells none."""
    if not own or images.is_small:
        return ()
    return (str(units_of(config.site.units or own[0].units) or ""),)


def _begun(meeting: Meeting, neighbors: Mapping[str, str], keys: Keyring | None) -> Others | None:
    running = (_of_running(neighbors[peer], keys) for peer in [*meeting.running])
    return next(filter(None, running), None)


def _learned(
    config: RunConfig,
    given: Collection[str],
    own: list[Survey],
    meeting: Meeting,
    begun: Others | None,
    say: Say,
) -> Others:
    """Returns the result of a meeting, or that of nodes which have `begun`, and warns of losses."""
    scorer = {} if begun else _common_scorer(meeting, given, say)
    if meeting.start and begun is None:  # that generator has its form already
        return Others(_surveys(meeting.findings, config.classes), scorer)
    if begun is None and meeting.unheard:
        say(f"warning: the model is chosen without the images of {names_text(meeting.unheard)}")
    if begun and own and (lost := _losses(config, given, own[0], begun.sites[0])):
        say(
            "warning: the other nodes have begun without this one, so it follows them: "
            f"{lost}; to choose from the images of all sites, start all nodes again together"
        )
    if begun is None and len(meeting.findings.units) > 1:
        say(
            "warning: the sites' gray levels stand for different values, so samples have no "
            "units; if all have one kind of scan, give all nodes the same `site.window`"
        )
    sites, form, _ = begun or Others(_surveys(meeting.findings, config.classes), scorer)
    if sites and _has_open_aspect(config):
        form["site.aspect"] = aspect = sites[0].aspect
        if _crops(config, given) and aspect != SQUARE:
            say(
                f"warning: `site.fit=crop` crops to the other nodes' proportions, {aspect}; "
                "for square samples, give it to all nodes"
            )
    return Others(sites, form)


def _common_scorer(meeting: Meeting, given: Collection[str], say: Say) -> dict[str, Any]:
    """Returns the scorer that all take if a site lacks the default, since they must have one."""
    is_lacking = any(site and site.lacks_scorer for site in meeting.findings.sites)
    if not is_lacking or "score.scorer" in given:
        return {}
    say(
        f"warning: this run falls back to `score.scorer={RANDOM}`, which is a coarser measure: "
        "a site cannot get the pretrained weights of the default scorer"
    )
    return {"score.scorer": RANDOM}


def _introduction(
    config: RunConfig, given: Collection[str], own: list[Survey], say: Say, *, is_hub: bool
) -> tuple[SiteImages, Collection[str]]:
    """Returns what a node tells the others of its images, and shows that to its user first."""
    images, classes = NO_IMAGES, tuple[str, ...]()
    if own:
        (channels, *sides), labels, count, *_ = own[0]
        is_wanted = bool(labels) and _wants_classes(config, given)
        if wants_masks(config):
            say("telling the other nodes which values this node's masks have, and their names")
            # Empty masks fit whatever labels the others have.
            own = [own[0]._replace(mask_marks=own[0].mask_marks or frozenset({ANY}))]
            if not config.mask_labels and config.model:  # it may lack some of the model's labels
                config = replace(config, masks=True, model=config.model.partition("-masks")[0])
        run = Situation(config=config, given=given, way="daemon", data_dir=data_dir(), sites=own)
        with reading_progress(say):
            resolved = resolve(run, hub.fetched)
            alone = resolved.config
            # A user who has settled the classes need not tell their names.
            if is_wanted and not config.classes:
                classes = _classes_to_tell(alone, own[0])
                if kept := labels.keys() - {*classes}:
                    say(f"the names of the classes {names_text(kept)} stay at this node")
            # Classes that are all too small must not cost the other sites theirs.
            could_be_classes = len(labels) <= CLASSES_MAX
            has_classes = is_wanted and bool(
                classes or config.classes or is_hub or could_be_classes
            )
            is_small = any(
                image_product.small_sites(_with_classes(alone, labels) if has_classes else alone)
            )
        images = SiteImages(
            rounded_up(count), min(sides), channels > 1, has_classes, is_small=is_small
        )
        if resolved.lost_scorer:
            say(f"warning: this node lacks the default scorer: {resolved.lost_scorer}")
            images = replace(images, lacks_scorer=True)
    told = "rounded number, "
    if own:
        share = round(_SHARE_STEPS * own[0].color_share) if config.site.color == "auto" else None
        aspect = config.site.aspect or (SQUARE if _crops(config, given) else own[0].aspect)
        log_ratio = round(_LOG_STEPS * math.log(ratio_of(aspect)))
        images = replace(images, log_ratio=log_ratio, color_share=share)
        told += "proportions, gray window, " if own[0].units else "proportions, "
    told += "size, color and class names" if classes else "size and color"
    wait_s = config.daemon.wait_s
    waiting = (
        f", and waiting up to {wait_s:g} s for theirs (`daemon.wait_s`), or "
        f"{READING_PATIENCE * wait_s:g} s for a node that is still reading them"
    )
    waiting = "" if config.daemon.start_wait_s else waiting  # a long wait has its own lines
    say(f"telling the other nodes the {told} of this node's images{waiting}")
    return images, classes


def _wants_classes(config: RunConfig, given: Collection[str]) -> bool:
    return config.train.conditional or "train.conditional" not in given


def _crops(config: RunConfig, given: Collection[str]) -> bool:
    return "site.fit" in given and config.site.fit == "crop"


def _has_open_aspect(config: RunConfig) -> bool:
    return config.site.aspect is None


def with_agreed_classes(
    config: RunConfig, options: NodeOptions, waiting: Attendance | None
) -> RunConfig:
    """Returns `config` with the class names of the nodes that are already running or `waiting`.

    This applies only if the node trains on its own labeled images and `classes` is unset.
    """
    if config.data is None or config.classes or options.id is None:
        return config
    if not (with_model(config).uses_labels or _may_read_labels(config)):
        return config
    classes = waiting.earlier_classes() if waiting is not None else ()
    if not classes:
        overlay = listed_in(config.overlay)
        keys = _keyring_for(config, options, overlay, options.id) if overlay else None
        classes = joining.classes_of_neighbors(config.overlay, options.id, keys)
    if not classes and _names_own_classes(
        config
    ):  # the name of a class that is left out stays here
        classes = _trained_own_classes(config)
    values: dict[str, Any] = {"classes": [*classes]}
    if classes and config.privacy.is_on:
        values["privacy.from_images"] = [*dict.fromkeys([*config.privacy.from_images, "classes"])]
    return with_settings(config, values)


def _may_read_labels(config: RunConfig) -> bool:
    """Whether a user's task or learner trains on files, which may have classes."""
    is_users = is_own(config.model or "") and task_of(config.model) in ("own", "single")
    return is_users and held_images(config) is None


def _names_own_classes(config: RunConfig) -> bool:
    """Returns whether a node would take the run's class names from its own images."""
    if config.classes or config.start_from or classes_of(config.overlay):
        return False
    is_built_in = not is_own(config.model or "")
    has_files = config.data is not None and held_images(config) is None
    return is_built_in and has_files and config.train.conditional


def _trained_own_classes(config: RunConfig) -> tuple[str, ...]:
    """Returns the classes of a node's images, without those that have too few patients."""
    names = {
        name for survey in image_product.surveys_of(config, data_dir()) for name in survey.labels
    }
    return _trained_classes(config, sorted(names)) if 0 < len(names) <= CLASSES_MAX else ()


def _classes_alone(config: RunConfig, given: Collection[str], say: Say) -> tuple[str, ...]:
    """Returns the classes that a node would train on with the defaults for its images alone."""
    own = image_product.surveys_of(config, data_dir())
    run = Situation(config=config, given=given, way="daemon", data_dir=data_dir(), sites=own)
    with reading_progress(say):
        return _trained_own_classes(resolve(run, hub.fetched).config)


def _classes_to_tell(alone: RunConfig, own: Survey) -> tuple[str, ...]:
    """Returns the names of a node's classes, without those that it would not train on.

    Raises:
        P2PGanError: if the node cannot train with the settings that its images `alone` would get.
    """
    if alone.site._pools:  # a node that cannot pool must not name its small classes
        compatibility.check(alone, "daemons")
    if alone.train.conditional:
        return _trained_classes(alone, own.labels)
    # With the other sites' images, the run may get classes, and a site model for small images.
    if not model_kind(alone.model).is_site_model and alone.site.small_groups == "auto":
        alone = with_settings(alone, {"site.small_groups": "omit"})
    if len(own.labels) <= CLASSES_MAX:
        with suppress(DataError):
            return _trained_classes(alone, own.labels)
    return ()


def _trained_classes(config: RunConfig, names: Collection[str]) -> tuple[str, ...]:
    """Reads a node's images, since only that tells their patients, and applies `min_patients`."""
    # Without `data`, all nodes split one folder, and so know all its classes.
    if config.data is None or patient_limit(config) == 1:
        return (*names,)
    labeled = _with_classes(config, names)
    images = image_product.own_images(labeled, model(labeled.model or "").image_shape, unheard)
    return image_product.trained_classes(labeled, images.dataset, labeled.classes)


def _with_classes(config: RunConfig, names: Collection[str]) -> RunConfig:
    return with_settings(with_model(config), {"classes": sorted(names), "train.conditional": True})


def _losses(config: RunConfig, given: Collection[str], own: Survey, running: Survey) -> str:
    """Words what a node's images lose if it takes the model of a `running` node, or returns ""."""
    alone, losses = model_kind(fitting_site_model([own.shape])), []
    if not (config.model or config.size) and running.shape[1] != alone.side:
        losses.append(f"its images get {running.shape[1]} pixels a side, and not {alone.side}")
    if _has_open_aspect(config) and not _crops(config, given) and running.aspect != own.aspect:
        losses.append(f"its images get the proportions {running.aspect}, and not {own.aspect}")
    if not config.model and config.site.color == "auto" and running.shape[0] < own.shape[0]:
        losses.append("they lose their color")
    if own.labels and not running.labels and "train.conditional" not in given:
        losses.append(f"its classes {names_text(own.labels)} are not used")
    return ", and ".join(losses)


def check_classes(config: RunConfig, given: Collection[str]) -> None:
    """Raises a `ConfigError` if the others' classes lack some that this node would train on."""
    if "classes" in given or not (config.train.conditional and config.classes and config.data):
        return
    own = {
        name for survey in image_product.surveys_of(config, data_dir()) for name in survey.labels
    }
    if own <= {*config.classes}:
        return
    if not (trained := _trained_classes(config, own)):
        check_images(_with_classes(config, own), data_dir())  # raises, and says why
    if missing := {*trained} - {*config.classes}:
        option = shell_word(f"classes={','.join(sorted({*config.classes, *trained}))}")
        raise ConfigError(
            message="the other nodes have begun without this one, and their run lacks its classes "
            f"{names_text(missing)}",
            at="--data",
            hint=f"start all nodes again, together or with `--set {option}`",
        )


def _depends_on_others(config: RunConfig, given: Collection[str]) -> bool:
    """Returns whether any default of a new run depends on the other nodes' images."""
    has_sites = config.data is not None or config.dataset == OWN
    is_tuned = config.defaults == "best" and not config.privacy.is_on
    has_open_classes = not config.classes and _wants_classes(config, given)
    has_open_labels = wants_masks(config) and not config.mask_labels
    has_choices = has_open_classes or has_open_labels or _has_open_aspect(config)
    is_open = config.model is None or (model_kind(config.model).is_site_model and has_choices)
    return has_sites and is_tuned and is_open


def _overlay_to_meet(config: RunConfig) -> Overlay | None:
    """Returns the run's whole overlay, unless it has one node, or more than a message can list."""
    with suppress(OverlayError):  # preparing the run reports it
        system = system_of(config)
        overlay = system.with_hubs(system.overlay())
        return overlay if 1 < len(overlay.nodes) <= MAX_LISTED else None
    return None


def _keyring_for(
    config: RunConfig,
    options: NodeOptions,
    overlay: Overlay,
    node: str,
    say: Say = unheard,
    old_keys: Mapping[str, int] | None = None,
) -> Keyring | None:
    """Returns the keys of a node whose run directory may not exist yet; `None` if it has none."""
    if node not in overlay.nodes:
        return None
    folder = key_folder(
        config, options.out, overlay, node, address=options.address, is_insecure=options.insecure
    )
    return Keyring(folder, node, overlay.public_keys, say, old=old_keys) if folder else None


def _surveys(findings: Findings, named: Collection[str]) -> list[Survey]:
    """Returns the sites' images as a simulation surveys them, with the large ones' shape."""
    sites = [site for site in findings.sites if site and site.side]
    if not sites:
        return []
    leading = [site for site in sites if not site.is_small] or sites
    side = _median((site.side, site.count) for site in leading)
    has_color = is_color_run([(site.count, _color_share(site)) for site in leading])
    shape = (3 if has_color else 1, side, side)
    log_ratio = _median((site.log_ratio, site.count) for site in leading)
    aspect = aspect_text(math.exp(log_ratio / _LOG_STEPS))
    units = findings.units[0] if len(findings.units) == 1 and units_of(findings.units[0]) else None
    classes = named or findings.classes or ()

    def labels(site: SiteImages) -> Counter[str]:
        each = max(1, round(site.count / max(1, len(classes))))
        follows = site not in leading
        return Counter(dict.fromkeys(classes if site.has_classes or follows else (), each))

    marks = frozenset(findings.masks or ())
    if len(marks) == MAX_MASK_MARKS:  # some may be missing, so the labels must be given
        marks = frozenset()
    return [Survey(shape, labels(one), one.count, aspect, units, mask_marks=marks) for one in sites]


def _median(counted: Iterable[tuple[int, int]]) -> int:
    """Returns the value of the median image, given each site's value and number of images."""
    values, counts = zip(*sorted(counted), strict=True)
    below = [*itertools.accumulate(counts)]
    return int(values[min(bisect.bisect(below, below[-1] // 2), len(values) - 1)])


def _color_share(site: SiteImages) -> float:
    return site.has_color if site.color_share is None else site.color_share / _SHARE_STEPS


def _of_running(address: str, keys: Keyring | None) -> Others | None:
    """Returns what leads to the model, classes, form and scorer of the node at `address`."""
    with suppress(TransportError, RemoteProtocolError, ConfigError):
        told = flat(tables_of(joining.ask(address, joining.WORD_S, keys).config, address))
        name, classes = str(told.get("model")), told.get("classes")
        if name in BUILT_IN or model_kind(name).side:
            is_used = told.get("train.conditional") is True
            names = classes if is_used and isinstance(classes, list) else []
            labels = Counter(dict.fromkeys(map(str, names), _PLENTY))
            form = told_form(told)
            form |= {key: told[key] for key in ("masks", *MASK_KEYS) if key in told}
            if told.get("dataset") == OWN and told.get("score.scorer") in SCORERS:
                form["score.scorer"] = told["score.scorer"]
            site = with_settings(RunConfig(), form).site
            survey = Survey(model(name).image_shape, labels, 0, site.aspect or SQUARE, site.units)
            return Others([survey], form)
    return None

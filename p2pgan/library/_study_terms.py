"""Words the terms that a site accepts when it founds or joins a study."""

from collections.abc import Iterator, Mapping
from typing import Any, Final

from p2pgan.config.toml import CODE_KEYS, flat, to_tables
from p2pgan.inspect.progress import left_text
from p2pgan.run._reading import reading_terms
from p2pgan.run.experiment import Experiment
from p2pgan.run.privacy_notice import notice
from p2pgan.run.results._mask_check import route_lines
from p2pgan.study._families import codec_under
from p2pgan.study._pace import iterations_in, usual_round_s
from p2pgan.study.folder import SiteFile
from p2pgan.study.members import SITES_MAX, Members
from p2pgan.text.wording import bytes_text, names_text
from p2pgan.user_code import is_own

_PROGRESS_BYTES_S: Final = 8000
"""The bytes of status messages that a site sends in a second, with many sites."""

_NOTABLE_FACTOR: Final = 1.2
"""The terms say so if faster machines can have this many times the founder's rounds."""

ENDED: Final = (
    "this study has ended: a site that joins now gets the result, and nothing is learned from its "
    "images unless a steward runs `p2pgan study extend`"
)

_ROTATION: Final = (
    "rotation: sites with alike images that begin together train each other's parts until all of "
    "them are done; their audits are then inconclusive at best. "
    "`study new --set algorithm=gossip-sites` rules that out"
)


def described(members: Members, plan: Experiment, site: SiteFile) -> list[str]:
    """Returns a study's terms as lines for the user: members, model, time, and what is shared."""
    terms = members.terms
    names, time_ = (
        names_text(members.current, SITES_MAX),
        left_text(_training_s(members, plan, site)),
    )
    pace = "the slowest site sets the pace"
    if members.limit_s:
        pace = f"a slower site stops after {left_text(members.limit_s)}, with fewer iterations"
        pace += ", and a late one with the others" if terms.ends_together else ""
    room = []
    if members.room < SITES_MAX:
        room = [f"room: {members.room} sites, counting removed ones; the model's `-xN` sets it"]
    kept = f"images, {'masks, ' * plan.config.masks}file names and paths"
    if plan.model.step == "own":
        layer: Any = plan.model.generator.layers[0]
        if local := layer.task.local:
            kept += f"; the task's {names_text(local, 20)}"
    privacy = notice(plan, site.name) or [
        "differential privacy: none, so weights may reveal images"
    ]
    sent = [*_sent(plan, site, rotates=terms.rotates)]
    if members._gathers_classes:
        sent.append("the names of its classes")
    return [
        f"study {members.fingerprint} (compare this fingerprint with the other sites)",
        f"founder: `{terms.founder}`; members: {names}; it begins with {terms.sites} sites",
        *room,
        *_model_lines(members, plan, _iterations(members, plan, site)),
        f"time: about {time_} on the founder's machine; {pace}",
        f"leaves this machine, encrypted and to members only: {'; '.join(sent)}",
        *([_ROTATION] if terms.rotates else []),
        _traffic_line(members, plan, site),
        f"stays here: {kept}",
        *privacy,
        "a site can leave at any time, but what was learned from its images cannot be undone",
    ]


def _iterations(members: Members, plan: Experiment, site: SiteFile) -> int:
    """Returns the iterations of a new site, which in an extended study are only the added ones."""
    return members._goal(site.name, plan.config.iterations)


def _training_s(members: Members, plan: Experiment, site: SiteFile) -> float:
    return members.iteration_s * _iterations(members, plan, site)


def _model_lines(members: Members, plan: Experiment, iterations: int) -> Iterator[str]:
    config, images = plan.config, ""
    channels, height, width = plan.model.image_shape
    if plan.model.objective is None or plan.model.step == "own":
        images = f", for {width} x {height} {'gray' if channels == 1 else 'color'} images"
    where = "at the founder's speed" if members.limit_s else "at each site"
    yield f"model: {config.model}{images}; {iterations:,} iterations {where}"
    if images and config._has.reading_plan:
        yield from reading_terms(config)
    if config.mask_labels:
        others = {"background": config.mask_background, "void": config.mask_void}
        named = "".join(f", the {kind} {names_text(one)}" for kind, one in others.items() if one)
        yield (
            f"masks: every image needs one, with the labels {names_text(config.mask_labels, 16)}"
            f"{named}; no mask leaves a site. A site cannot add a label, so the founder names "
            "those of all sites with `study new --set mask_labels=1,2`"
        )
        yield from route_lines(plan)
    if members._gathers_classes:
        so_far = names_text(config.classes or [*filter(None, plan.own_classes)], 100) or "none"
        yield (
            f"classes: those of all sites that the study begins with, if each has labels (so far "
            f"{so_far}); a site that joins later cannot add any, so the founder names those "
            "beforehand with `study new --set classes=A,B`"
        )
    elif config.classes:
        yield f"classes: {names_text(config.classes, 100)}; every site numbers them alike"
    elif plan.model.objective is None and not config.train.conditional:
        line = "classes: none, so the generator learns all images together and takes no label"
        if found := [name for name in plan.own_classes if name]:
            line += (
                f"; this site's {names_text(found)} are not told apart. To generate by class, the "
                "founder names all sites' classes with `study new --set classes=A,B`"
            )
        yield line
    if own := own_code_keys(to_tables(config)):
        yield (
            f"own code: {names_text(own)}. It is not sent: every site needs the same file, and "
            "names it when it joins and whenever it runs"
        )


def own_code_keys(tables: Mapping[str, Any]) -> list[str]:
    """Returns the keys of a study's settings that name the founder's own code."""
    settings = flat(tables)
    return [key for key in CODE_KEYS if is_own(str(settings.get(key)))]


def _sent(plan: Experiment, site: SiteFile, *, rotates: bool) -> Iterator[str]:
    if plan.model.step == "own":
        yield "changes to the task's shared parameters and buffers"
    elif plan.model.objective is not None:
        yield "changes to the network"
    else:
        nets = "generator" if len(plan.algorithm.mixed) == 1 else "generator and discriminator"
        yield from plan.model.family.disclosures(plan.config, nets, rotates=rotates)
    yield "this site's name, network address and progress"
    if plan.model.sites and plan.model.family.COUNTS:
        yield plan.model.family.COUNTS
    if site.tells_scores(plan.config) and plan.model.objective is not None:
        yield "the loss on this site's held-out data"
    elif site.tells_scores(plan.config):
        yield "the generator's FID for this site's images"


def _traffic_line(members: Members, plan: Experiment, site: SiteFile) -> str:
    """Returns the line with the bytes that a site sends and receives during training.

    A contribution travels uncompressed at first, and then as one change a round. The founder's
    begins with the initial weights, and the founder usually proposes the result. A site that joins
    an extended study fetches the earlier result too.
    """
    sites = max(members.terms.sites, len({*members.current, site.name}))
    codec = codec_under(members.terms, plan)
    every, round_s = plan.exchange_every, usual_round_s(sites, codec.bytes)
    if members.terms.is_paced:
        every = iterations_in(round_s, members.iteration_s, every)
    rounds = -(-_iterations(members, plan, site) // every)
    member = 4 * codec.values + (rounds - 1) * codec.bytes
    founder = member + codec.bytes + 4 * plan.model.generator.size
    progress = _PROGRESS_BYTES_S * _training_s(members, plan, site) * (sites - 1) / sites
    fetched = founder + (sites - 2) * member
    if members.iterations:
        fetched += 4 * plan.model.generator.size
    if site.name == members.terms.founder:
        out, in_ = (sites - 1) * founder, (sites - 1) * member
        other = f"up to {bytes_text((sites - 1) * fetched + progress)} out if the others reach"
        other += " only this site"
    else:
        out, in_ = (sites - 1) * member, fetched
        other = f"{bytes_text(member + progress)} out if this site reaches only one other"
    line = f"traffic: about {bytes_text(out + progress)} out and {bytes_text(in_ + progress)} in"
    if members.terms.is_paced:
        line += " (less on a slow link)"
        most = members.limit_s / round_s / max(1, rounds) if members.terms.ends_together else 0
        if most >= _NOTABLE_FACTOR:
            line += f", or up to {most:,.1f} times that among faster machines"
    return line if sites == 2 else f"{line}, with {sites} sites; {other}"

"""Founding and joining a study, and changing its member list."""

import math
import secrets
import socket
import threading
import time
from collections.abc import Callable, Iterable, Mapping
from contextlib import closing, suppress
from dataclasses import replace
from pathlib import Path
from typing import Any, Final

import msgspec
import tomli_w
import torch

from p2pgan.config.run import RunConfig
from p2pgan.config.toml import (
    CODE_KEYS,
    RUN_TABLE,
    flat,
    merge,
    nested,
    tables_of,
    to_tables,
    to_toml,
)
from p2pgan.config.values import check
from p2pgan.daemon.directory import node_lock
from p2pgan.daemon.network import keys
from p2pgan.daemon.network.calls import MESSAGE_BYTES_MAX, Line, RebuffError, pair_of, raw
from p2pgan.data.images.cache import remember
from p2pgan.data.images.sources import survey
from p2pgan.errors import (
    ConfigError,
    RecordError,
    RemoteProtocolError,
    TransportError,
    unknown_name,
)
from p2pgan.files import write_atomic
from p2pgan.gan.hardware import cores
from p2pgan.gan.models import MIXTURE_SITES_MAX, is_mixture, is_site_model, model
from p2pgan.gan.sites.groups import SizeTable
from p2pgan.inspect.progress import left_text
from p2pgan.library.briefing import Forecast
from p2pgan.library.defaults import open_settings
from p2pgan.library.paths import absolute, data_dir, temporary
from p2pgan.library.sources import Sources
from p2pgan.overlay import files as overlay_files
from p2pgan.overlay.addresses import address_at
from p2pgan.run.defaults import with_settings
from p2pgan.run.experiment import Experiment
from p2pgan.run.images import Say
from p2pgan.run.prepare import prepare
from p2pgan.run.privacy_notice import notice
from p2pgan.run.start import versions
from p2pgan.study.folder import Invitation, SiteFile, StudyFolder
from p2pgan.study.links import WORDS_BYTES, Application, Welcome
from p2pgan.study.members import SITES_MAX, Members, Terms
from p2pgan.study.replica import Replica
from p2pgan.study.report import listed_report
from p2pgan.study.signing import Name, Signer, Ticket, decoded, digest_of
from p2pgan.study.training import codec_of
from p2pgan.text.wording import bytes_text, names_text
from p2pgan.user_code import identity

_OF_MACHINES: Final = ("data", "device", "daemon", "engine", "log", "site", "start_from")
"""Keys and tables that every site decides for itself."""

_NOT_CARRIED: Final = (*_OF_MACHINES, "keys", "overlay", "nodes", "gate", "membership", "virtual")

_MINUTES: Final = 10.0
_WAIT_MIN_S: Final = 120.0


def found(
    path: Path, sources: Sources, site: SiteFile, wanted: Mapping[str, Any], say: Say
) -> list[str]:
    """Creates a study, a training run across institutions, in the folder `path`.

    Returns lines that describe its terms to the user.

    Args:
        site: the founding site's name, address and images.
        wanted: the number of `sites`, the training time `minutes`, and `wait_minutes` for slow
            sites. The last two may be `None` for their defaults.
    Raises:
        P2PGanError: for settings that a study cannot run, and images that cannot be read.
    """
    _check_free(path)
    sites, minutes, wait = (wanted[key] for key in ("sites", "minutes", "wait_minutes"))
    check(2 <= sites <= SITES_MAX, "--sites", f"2 to {SITES_MAX} sites", sites)
    for option, value in (("--minutes", minutes), ("--wait", wait)):
        check(value is None or 0 < value < 1e6, option, "a number of minutes above 0", value)
    given = flat(sources.given())
    check(
        not (minutes and "iterations" in given),
        "--minutes",
        "`--minutes` or `iterations`, not both",
        minutes,
    )
    site = _checked(site, {key: value for key, value in given.items() if _is_local(key)})
    config = _with_defaults(sources, site, sites, say)
    plan = _prepared(config, site, [site.name], say)
    iteration_s, every = Forecast.of(plan, is_one_node=True).iteration_s, plan.exchange_every
    iterations = config.iterations
    if "iterations" not in given and not is_mixture(config.model):
        iterations = every * max(2, round(60 * (minutes or _MINUTES) / iteration_s / every))
    resolved = {key: flat(to_tables(plan.config))[key] for key in ("model", "batch_size")}
    resolved |= {
        "iterations": iterations,
        "exchange_every": every,
        "score.scorer": plan.config.scorer,
    }
    tables = to_tables(with_settings(config, resolved | {"exchange_epochs": None}))
    pair = keys.create(StudyFolder(path).directory.keys, site.name)
    terms = Terms(
        founder=site.name,
        curve=raw(pair.public),
        settings=tomli_w.dumps({key: tables[key] for key in tables if key not in _NOT_CARRIED}),
        sites=sites,
        wait_s=60 * wait if wait else max(_WAIT_MIN_S, iterations * iteration_s / 5),
        training_s=iterations * iteration_s,
    )
    signer, folder = Signer(raw(pair.secret)), StudyFolder(path)
    members = Members(signer.sign(terms, ""))
    replica: Replica = Replica(
        members, signer, codec_of(plan), lambda: folder.save_own(replica), say
    )
    first = torch.cat([plan.first_vectors[net] for net in plan.algorithm.mixed])
    replica.contribute(first, 0, is_exact=True)
    plan = replace(plan, config=with_settings(plan.config, {"iterations": iterations}))
    settings = {key: value for key, value in site.settings.items() if key != "start_from"}
    _create(folder, members, msgspec.structs.replace(site, settings=settings), plan)
    return described(members, plan, site)


def _with_defaults(sources: Sources, site: SiteFile, sites: int, say: Say) -> RunConfig:
    """Returns the settings for a new study, with defaults tuned to the founding site's images.

    `sites` is the number of sites that the study begins with.
    """
    config, given = with_settings(sources.config(), {"data": site.data}), flat(sources.given())
    seen = survey(Path(site.data))
    if seen and not given.keys() & {"model", "size", "start_from"} and min(seen.shape[1:]) <= 16:
        config = with_settings(config, {"size": max(8, *seen.shape[1:])})
    best = open_settings(config, sources, "all nodes", say)
    # One round suffices; reserve slots for four more sites.
    if is_mixture(name := best.get("model", "")):
        slots = max(sites, min(sites + 4, MIXTURE_SITES_MAX))
        best |= {"model": f"{name.rpartition('-x')[0]}-x{slots}", "iterations": 1}
    # The founder does not know the other sites' classes, and a study draws no partners.
    unfit = ("exchange.", "final", *(() if config.classes else ("train.conditional", "classes")))
    best = {key: value for key, value in best.items() if not key.startswith(unfit)}
    best |= (
        {"train.conditional": True} if config.classes and "train.conditional" not in given else {}
    )
    config = with_settings(config, best | {"score.shared": False})
    if line := sources.unread(config, "study"):
        say(line)
    return config


def invite(path: Path, name: str, days: float, *, is_steward: bool) -> Ticket:
    """Returns a ticket with which the site `name` can join the study within `days` days.

    With `is_steward`, the new site may itself invite and remove members.

    Raises:
        P2PGanError: if this site may not invite or has no address, or the name is taken.
    """
    folder, secret = StudyFolder.open(path), secrets.token_bytes(32)
    check(0 < days <= 365, "--days", "more than 0 and at most 365 days", days)
    members, site, name = folder.members(), folder.site, _name(name, "NAME")
    members.check(folder.signer, name, is_steward=is_steward, admits=True)
    if site.address in ("", "none"):
        hint = "set one for others to reach with `p2pgan study run DIR --address HOST:PORT`"
        raise ConfigError(
            message="cannot invite: this site has no address", at=str(path), hint=hint
        )
    curve, expires_s = raw(pair_of(secret).public), time.time() + 86_400 * days
    invitation = Invitation(name=name, curve=curve, expires_s=expires_s, is_steward=is_steward)
    folder.write(f"tickets/{digest_of(curve)}.json", invitation)
    return Ticket(bytes.fromhex(members.study), raw(folder.pair.public), site.address, name, secret)


def remove(path: Path, name: str) -> bool:
    """Removes the site `name` from the study, or withdraws its pending invitation.

    Returns true if a member was removed, and false if an invitation was withdrawn.
    """
    folder = StudyFolder.open(path)
    members, invitations = folder.members(), folder.invitations()
    known = [*members.admitted, *(one.name for one in invitations.values())]
    if name not in known:
        raise unknown_name(ConfigError, "a site of the study", name, dict.fromkeys(known), "NAME")
    if name in members.admitted:
        members.change(folder.signer, name, None)
        folder.level(members)
        return True
    for ticket in (ticket for ticket, one in invitations.items() if one.name == name):
        folder.write(
            f"tickets/{ticket}.json", msgspec.structs.replace(invitations[ticket], expires_s=0)
        )
    return False


def join(
    path: Path,
    ticket: Ticket,
    sources: Sources,
    site: SiteFile,
    agrees: Callable[[list[str]], bool],
    say: Say,
) -> bool:
    """Joins a study with an invitation `ticket`, and returns whether this site is now a member.

    `agrees` gets the study's terms as lines of text, and returns whether the user accepts them.
    Until then, nothing is written and the ticket stays unused.

    Raises:
        P2PGanError: if the ticket is refused, or the site's images do not fit the study.
    """
    folder = StudyFolder(path)
    if folder.exists and (folder.members().study, folder.site.name) == (
        ticket.study.hex(),
        ticket.name,
    ):
        return True
    site = _checked(
        site, {key: value for key, value in flat(sources.given()).items() if _is_local(key)}
    )
    accepted = [ticket.study.hex(), ticket.name]
    # Equal if an earlier attempt was interrupted after the user agreed.
    if folder.read("accepted.json", list[str], []) != accepted:
        _check_free(path)
        members, _ = _apply(ticket, None, say)
        plan = _prepared(_config(members, site, sources), site, [site.name], say)
        if not agrees(described(members, plan, site)):
            return False
        keys.create(folder.directory.keys, site.name)
        folder.write("accepted.json", accepted)
    pair = keys.own_pair(folder.directory.keys, site.name)
    members, host = _apply(ticket, (Signer(raw(pair.secret)).key, raw(pair.public)), say)
    contacts = {members.name_of(ticket.inviter) or "": ticket.address}
    site = msgspec.structs.replace(site, host=host, contacts=contacts)
    _create(
        folder, members, site, _prepared(_config(members, site, sources), site, members.admitted)
    )
    return True


def _apply(ticket: Ticket, own: tuple[bytes, bytes] | None, say: Say) -> tuple[Members, str]:
    """Contacts the site that issued `ticket`, retrying until it answers.

    `own` holds this site's public signing and encryption keys, to become a member; with `None`, it
    only reads the study's terms. Returns the member list, and this machine's host address as the
    inviter sees it.
    """
    request, never, is_told = msgspec.msgpack.encode(Application(own)), threading.Event(), False
    reasons = {
        "unknown_key": "the inviting site does not recognize this ticket",
        "other_key": "the study at this address is not the one on the ticket",
        "unlike": "no study answers at this address",
    }
    while True:
        try:
            with closing(
                Line(ticket.address, pair_of(ticket.secret), ticket.inviter, never)
            ) as line:
                welcome = decoded(line.ask(request, WORDS_BYTES), Welcome, ticket.address)
            break
        except TransportError as error:
            if isinstance(error, RebuffError) and error.result in reasons:
                raise error.changed(
                    message=reasons[error.result], hint="ask for a new ticket"
                ) from None
            if not is_told:
                say(f"waiting for the inviter, whose `p2pgan study run` must be running: {error}")
            is_told = True
            time.sleep(2)
    if welcome.refusal or welcome.founding is None or welcome.founding.id != ticket.study.hex():
        message = welcome.refusal or "the study at this address is not the one on the ticket"
        raise RemoteProtocolError(message=message, at=ticket.address, hint="ask for a new ticket")
    members = Members(welcome.founding)
    members.merge(welcome.entries, ticket.address)
    if own is not None and members.name_of(own[0]) != ticket.name:
        message = "joining failed: the inviting site did not add this site to the study's members"
        raise RemoteProtocolError(message=message, at=ticket.address)
    return members, welcome.host


def resumed(
    path: Path, sources: Sources, changes: Mapping[str, Any], say: Say
) -> tuple[StudyFolder, Experiment]:
    """Opens a site's study folder to continue training; returns the folder and the prepared run.

    `changes` has new values for fields of `site.json`, such as the address, which are saved.
    """
    folder = StudyFolder.open(path)
    local = {key: value for key, value in flat(sources.given()).items() if _is_local(key)}
    site = _checked(
        msgspec.structs.replace(folder.site, **changes), flat(folder.site.settings) | local
    )
    members = folder.members()
    if site.settings.get("privacy") != folder.site.settings.get("privacy"):
        message = "a site cannot change its privacy settings after it has joined"
        raise ConfigError(message=message, at="privacy", hint="leave the setting out")
    plan = _prepared(_config(members, site, sources), site, members.admitted, say)
    if site != folder.site:
        with node_lock(folder.directory, site.name):
            _create(folder, members, site, plan)
    return StudyFolder(path), plan


def status(path: Path) -> dict[str, Any]:
    """Returns a site's last known status of its study, whether or not it is running."""
    folder = StudyFolder.open(path)
    members, is_running = folder.members(), True
    with suppress(RecordError), node_lock(folder.directory, folder.site.name):
        is_running = False
    last = folder.read("status.json", dict[str, Any], {"state": "not started", "digest": None})
    online = {} if is_running else {"is_online": False}
    report = listed_report(
        members, last, {row["name"]: row | online for row in last.get("members", ())}
    )
    invited = folder.invited(members)
    return {**report, "site": folder.site.name, "is_running": is_running, "invited": invited}


def described(members: Members, plan: Experiment, site: SiteFile) -> list[str]:
    """Returns a study's terms as lines for the user: members, model, time, and what is shared."""
    terms, config = members.terms, plan.config
    others = max(terms.sites, len({*members.current, site.name})) - 1
    size = bytes_text(codec_of(plan).bytes * plan.rounds * others)
    channels, height, width = plan.model.image_shape
    images = f"{width} x {height} {'gray' if channels == 1 else 'color'} images"
    privacy = notice(plan, site.name) or [
        "differential privacy: none, so weights may reveal images"
    ]
    nets = "generator" if len(plan.algorithm.mixed) == 1 else "generator and discriminator"
    sent = [f"changes to the {nets}", "this site's name, network address and progress"]
    sent += ["the rounded sizes of groups of similar images"] * is_site_model(config.model)
    sent += ["the generator's FID for this site's images"] * site.tells_scores(config)
    names, time_ = names_text(members.current, SITES_MAX), left_text(terms.training_s)
    return [
        f"study {members.fingerprint} (compare this fingerprint with the other sites)",
        f"founder: `{terms.founder}`; members: {names}; it begins with {terms.sites} sites",
        f"model: {config.model}, for {images}; {config.iterations:,} iterations at each site",
        f"time: about {time_} on the founder's machine; the slowest site sets the pace",
        f"leaves this machine, encrypted and to members only: {'; '.join(sent)}",
        f"traffic: about {size} out and as much in; more if this site relays others' changes",
        "stays here: images, file names and paths",
        *privacy,
        "a site can leave at any time, but what was learned from its images cannot be undone",
    ]


def usual_name() -> str:
    """Returns the default name of the site that creates a study: the machine's host name."""
    with suppress(ConfigError):
        return _name(socket.gethostname().partition(".")[0], "--name")
    return "founder"


def _name(name: str, at: str) -> str:
    with suppress(msgspec.ValidationError):
        if name != "coordinator":
            return str(msgspec.convert(name, Name))
    expected = "a name of up to 32 letters, digits, dots and dashes"
    raise ConfigError(expected=expected, got=f"`{name}`", at=at)


def _is_local(key: str) -> bool:
    is_of_site = key.partition(".")[0] in (*_OF_MACHINES, "privacy") or key == "train.precision"
    return is_of_site and key != "data"


def _checked(site: SiteFile, local: Mapping[str, Any]) -> SiteFile:
    """Validates a site's name and address, and returns the site in the form that is saved.

    Its image path becomes absolute, and `local` (by dotted key) becomes its own settings.
    """
    address = (
        site.address if site.address in ("", "none") else address_at(site.address, "--address")
    )
    check(not address.startswith("ipc"), "--address", "`HOST:PORT`", site.address)
    settings = merge(*(nested(key, value) for key, value in local.items()))
    changes = {"data": str(absolute(site.data)), "address": address, "settings": settings}
    return msgspec.structs.replace(site, name=_name(site.name, "--name"), **changes)


def _check_free(path: Path) -> None:
    if path.exists() and (not path.is_dir() or any(path.iterdir())):
        hint = "choose a new or empty folder, or continue an existing study with `p2pgan study run`"
        raise RecordError(
            message="this path exists and is not an empty folder", at=str(path), hint=hint
        )


def _config(members: Members, site: SiteFile, sources: Sources) -> RunConfig:
    """Returns the configuration of one site: the study's settings, plus the site's local ones.

    Raises:
        ConfigError: if the user gave a setting or code that differs from what the study fixes.
    """
    at = f"study {members.fingerprint}"
    common = {
        k: v for k, v in tables_of(members.terms.settings, at).items() if k not in _NOT_CARRIED
    }
    fixed = flat(common)
    for key, value in flat(sources.given()).items():
        is_code = key in CODE_KEYS and identity(str(value)) == identity(str(fixed.get(key)))
        if not (_is_local(key) or is_code or value == fixed.get(key)):
            own = names_text([*_OF_MACHINES[1:-1], "privacy"], 9)
            hint = f"a site can set only {own}"
            raise ConfigError(
                message=f"`{key}` is fixed by the study and cannot be changed", at=key, hint=hint
            )
    return sources.config((common, at), (site.settings, "this site's settings"))


def _prepared(
    config: RunConfig, site: SiteFile, admitted: Iterable[str], say: Say = lambda line: None
) -> Experiment:
    """Loads a site's images and returns its run, ready to train.

    `admitted` has the names of all sites admitted to the study. The run's overlay lists only this
    site, since the study has its own connections.
    """
    shape, admitted = model(config.model or "mlp-digits").sites or (1, SITES_MAX), [*admitted]
    check(len(admitted) <= shape[1], "study", f"at most {shape[1]} sites", len(admitted))
    file, slot = (
        temporary("overlay.json"),
        SizeTable.of(shape, admitted, is_trusting=True).slot(site.name),
    )
    tables = {"graph": {"name": "study"}, "nodes": [{"id": site.name, "slot": slot}], "edges": []}
    overlay_files.write(overlay_files.from_node_link(tables, "study"), file)
    own: dict[str, Any] = {"data": site.data, "overlay": str(file), "nodes": None}
    if "daemon.threads" not in flat(site.settings):
        own |= {"daemon.threads": cores()}
    plan = prepare(with_settings(config, own), data_dir(), say, clock="study")
    networks = [plan.model.networks[net] for net in plan.algorithm.mixed]
    has_statistics = not plan.model.sites and any(one.size > one.parameters for one in networks)
    check(
        not has_statistics,
        "model",
        "a model without batch norm (a study cannot sum its statistics)",
        config.model,
    )
    most = math.floor((MESSAGE_BYTES_MAX - WORDS_BYTES) / 12)
    expected = f"a model with at most {most:,} shared weights, the most that fit in one message"
    check(codec_of(plan).values <= most, "model", expected, config.model)
    return plan


def _create(folder: StudyFolder, members: Members, site: SiteFile, plan: Experiment) -> None:
    """Writes a site's study folder. `site.json` is written last, and marks it as complete."""
    directory = folder.directory
    config = with_settings(
        plan.config, {"overlay": directory.overlay_json.name, "start_from": None}
    )
    about = {"name": directory.path.resolve().name, "study": members.study, "versions": versions()}
    overlay_files.write(plan.overlay, directory.overlay_json)
    write_atomic(directory.run_toml, to_toml(config, **{RUN_TABLE: about}).encode(), RecordError)
    remember(directory.path, site.name, site.data)
    folder.write("terms.msgpack", members.founding)
    folder.level(members)
    folder.write("site.json", site)

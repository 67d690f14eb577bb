"""Founding and joining a study, and changing its member list."""

import math
import secrets
import socket
import threading
import time
from collections.abc import Callable, Mapping
from contextlib import closing, suppress
from dataclasses import replace
from pathlib import Path
from typing import Any, Final

import msgspec
import tomli_w

from p2pgan._system.folders import entries_of
from p2pgan.config._model_kind import model_kind
from p2pgan.config._windows import COMMON_READING
from p2pgan.config.run import RunConfig
from p2pgan.config.toml import (
    CODE_KEYS,
    RUN_TABLE,
    config_from,
    flat,
    merge,
    nested,
    tables_of,
    to_tables,
    to_toml,
)
from p2pgan.config.values import check
from p2pgan.daemon._lock import is_locked
from p2pgan.daemon.directory import node_lock
from p2pgan.daemon.network import keys
from p2pgan.daemon.network.calls import MESSAGE_BYTES_MAX, Line, RebuffError, pair_of, raw
from p2pgan.daemon.network.names import is_wildcard
from p2pgan.daemon.system import require_unix
from p2pgan.data.images.archive import archive_of
from p2pgan.data.images.cache import remember
from p2pgan.errors import (
    ConfigError,
    DataError,
    RecordError,
    RemoteProtocolError,
    TransportError,
    unknown_name,
)
from p2pgan.files import write_atomic
from p2pgan.gan.hardware import cores
from p2pgan.gan.models import (
    as_stored,
    model,
)
from p2pgan.gan.scoring import resnet
from p2pgan.library._batch_in_time import smaller_batch
from p2pgan.library._study_settings import (
    OF_MACHINES,
    check_may_drop_classes,
    founding_classes,
    is_local,
    own_classes,
    resolved_study,
    rounds_of,
)
from p2pgan.library._study_terms import ENDED
from p2pgan.library._study_terms import described as described
from p2pgan.library._withdrawing import Withdrawal
from p2pgan.library.briefing import Forecast
from p2pgan.library.paths import absolute, data_dir, temporary
from p2pgan.library.remarks import warn
from p2pgan.library.sources import Sources
from p2pgan.overlay import files as overlay_files
from p2pgan.overlay.addresses import address_at
from p2pgan.record._young import too_short
from p2pgan.run import _guarantee
from p2pgan.run._reading import common_reading
from p2pgan.run._scoring_time import fewer_scorings
from p2pgan.run.defaults import with_settings
from p2pgan.run.experiment import Experiment
from p2pgan.run.images import Say
from p2pgan.run.prepare import prepare
from p2pgan.run.results.saved import Run
from p2pgan.run.start import versions
from p2pgan.study._classes import check_classes, classes_of, united, with_classes
from p2pgan.study._families import first_contribution, study_family
from p2pgan.study.folder import Invitation, SiteFile, StudyFolder
from p2pgan.study.links import OTHER_VERSION, WORDS_BYTES, Application, Welcome
from p2pgan.study.members import PROTOCOL, SITES_MAX, Members, Terms
from p2pgan.study.report import listed_report
from p2pgan.study.signing import Name, Signer, Ticket, decoded, digest_of
from p2pgan.study.training import codec_of
from p2pgan.text.wording import names_text
from p2pgan.user_code import identity

_NOT_CARRIED: Final = (*OF_MACHINES, "keys", "overlay", "nodes", "gate", "membership", "virtual")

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
    require_unix()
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
    site = _checked(site, {key: value for key, value in given.items() if is_local(key)})
    config = resolved_study(sources, site.data, sites, say).config
    kind = model_kind(config.model)
    classes = founding_classes(config, given, site.data)
    founding = with_classes(config, united([classes])) if classes else config
    plan = _prepared(founding, site, None, say)
    room = (plan.model.sites or (1, SITES_MAX))[1]
    check(sites <= room, "--sites", f"at most the {room} sites that the model has room for", sites)
    forecast = Forecast.of(plan, is_one_node=True)
    has_limit = "iterations" not in given and not kind.is_fitted
    limit_s = 60 * (minutes or _MINUTES) if has_limit else 0.0
    if has_limit and (batch := smaller_batch(forecast, limit_s, given)):
        plan = _prepared(with_settings(founding, batch), site, None)
        forecast = Forecast.of(plan, is_one_node=True)
    if has_limit and forecast._starts_untrained:
        for line in too_short(limit_s / 60, forecast._fitting(limit_s)):
            say(line)
    iterations, every, rotates = rounds_of(plan, given, sites, forecast._fitting(limit_s))
    lengths = {"iterations": iterations, "exchange_every": every, "exchange_epochs": None}
    if has_limit:
        lengths |= fewer_scorings(plan, limit_s, given)
    found = {key: flat(to_tables(plan.config))[key] for key in ("model", "batch_size")}
    found |= lengths | {"score.scorer": plan.config.scorer}
    if plan.config.classes and not classes:
        found["classes"] = plan.config.classes
    plan = replace(plan, config=with_settings(plan.config, lengths))
    tables = to_tables(with_settings(config, found))
    tables = {key: tables[key] for key in tables if key not in _NOT_CARRIED}
    reading = common_reading(plan.config).items()
    tables = merge(tables, *(nested(key, value) for key, value in reading if value is not None))
    pair = keys.create(StudyFolder(path).directory.keys, site.name)
    terms = Terms(
        founder=site.name,
        curve=raw(pair.public),
        settings=tomli_w.dumps(tables),
        sites=sites,
        wait_s=60 * wait if wait else max(_WAIT_MIN_S, forecast._seconds(iterations) / 5),
        training_s=forecast._seconds(iterations),
        limit_s=limit_s,
        guarantee=_guarantee.promised(plan, site.name),
        first_age=study_family(plan).first_age(),
        withdrawn_slots=config.withdrawn_slots,
        continues=bool(config.start_from) and kind.traits.starts_by_site,
        rotates=rotates,
        ends_together=config._has.time_limit and not kind.slots,
        is_paced=kind.traits.is_paced and not given.keys() & {"exchange_every", "exchange_epochs"},
        classes=classes,
    )
    signer, folder = Signer(raw(pair.secret)), StudyFolder(path)
    members = Members(signer.sign(terms, ""))
    replica = folder.replica(members, signer, plan, say)
    replica.contribute(first_contribution(terms, plan, site.name), 0, is_exact=True)
    if terms.continues:
        say(
            "warning: `--from` carries over this site's part; each other site brings its own with "
            "`p2pgan study join --from`, and the part of a site that does not join is left out. "
            "After a rotation, a part must learn its site's other kinds of images anew"
        )
    _create(folder, members, site, plan)
    return described(members, plan, site)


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
    if len({*members.admitted, *folder.invited(members), name}) > members.room:
        raise ConfigError(
            message=f"this study has room for {members.room} sites, and the rest is promised",
            at=str(path),
            hint="withdraw an unused ticket with `p2pgan study remove DIR NAME`",
        )
    if site.address in ("", "none") or is_wildcard(site.address):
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

    A removed site is erased from this folder's checkpoints as far as possible, now or by the
    running process. Returns true if a member was removed, and false if a ticket was withdrawn.
    """
    folder = StudyFolder.open(path)
    members, invitations = folder.members(), folder.invitations()
    known = [*members.admitted, *(one.name for one in invitations.values())]
    if name not in known:
        raise unknown_name(ConfigError, "a site of the study", name, dict.fromkeys(known), "NAME")
    if name in members.admitted:
        members.change(folder.signer, name, None)
        folder.level(members)
        if members._removals and not is_locked(folder.directory, folder.site.name):
            _erase(folder, name)
        return True
    for ticket in (ticket for ticket, one in invitations.items() if one.name == name):
        folder.write(
            f"tickets/{ticket}.json", msgspec.structs.replace(invitations[ticket], expires_s=0)
        )
    return False


def _erase(folder: StudyFolder, name: str) -> None:
    """Erases a removed site from the checkpoints of a site that is not running."""
    directory = folder.directory
    erasure = Withdrawal.of(Run.open(directory.path), name).erasure
    with node_lock(directory, folder.site.name):
        for line in erasure.carry_out():
            warn(line)
        if last := folder.read("status.json", dict[str, Any], {}):  # exports read it
            folder.write("status.json", last | {"members": status(directory.path)["members"]})


def start(path: Path) -> None:
    """Lets a study begin as soon as two of its sites are online, instead of waiting for all.

    Raises:
        P2PGanError: if this site is no steward, or the study has begun or has only one site.
    """
    folder = StudyFolder.open(path)
    members = folder.members()
    members.check_steward(folder.signer, "start the study")
    if _has_begun(status(path)):
        raise ConfigError(message="this study has begun already", at=str(path))
    if len(members.current) < 2:
        hint = "invite another with `p2pgan study invite`, or train alone with `p2pgan train`"
        raise ConfigError(message="a study needs at least two sites", at=str(path), hint=hint)
    if not members.ordered("start", 0):
        members.order(folder.signer, "start")
        folder.level(members)


def end(path: Path) -> None:
    """Asks this site's process to end the study with the sites that are online.

    The process signs the order, because only it knows who is online.

    Raises:
        P2PGanError: if this site is no steward, or the study has not begun or has ended.
    """
    folder, report = StudyFolder.open(path), status(path)
    folder.members().check_steward(folder.signer, "end the study")
    if report["digest"]:
        raise ConfigError(message="this study has ended already", at=str(path))
    if not _has_begun(report):
        message = "nothing has been trained, so the study would have no result"
        hint = "begin with fewer sites with `p2pgan study start`, or just stop this site"
        raise ConfigError(message=message, at=str(path), hint=hint)
    folder.write("end.json", True)


def extend(path: Path, minutes: float | None = None, iterations: int | None = None) -> int:
    """Reopens a finished study for more `minutes` or `iterations` at each site, new ones too.

    Returns this site's new total of iterations.

    Raises:
        P2PGanError: if this site is no steward, or the study is private or has not ended.
    """
    folder, report = StudyFolder.open(path), status(path)
    members, at = folder.members(), str(path)
    members.check_steward(folder.signer, "extend the study")
    settings = _common(members)
    if minutes is not None and iterations is not None:
        raise ConfigError(message="give `--minutes` or `--iterations`, not both", at="--minutes")
    check(minutes is None or 0 < minutes < 1e6, "--minutes", "a number above 0", minutes)
    check(iterations is None or 0 < iterations < 2**30, "--iterations", "1 or more", iterations)
    if _is_private(settings):
        raise ConfigError(
            message="a private study cannot go on: its sites have spent their ε, and more training "
            "on the same images would weaken the guarantee",
            at=at,
            hint="found a new study, whose ε adds to this one for the images that are in both",
        )
    results = report.get("results", 1)
    if not report["digest"] or members.ordered("extend", results):
        hint = "let it finish with `p2pgan study run`"
        raise ConfigError(message="this study has not ended yet", at=at, hint=hint)
    limit_s = 0.0
    if iterations is None:
        limit_s, every = 60 * (minutes or _MINUTES), settings["exchange_every"]
        rounds = limit_s / max(members.iteration_s, 1e-6) / every
        iterations = min(every * max(1, round(rounds)), 2**30)
    earlier = {row["name"]: row["iterations"] for row in report["members"] if not row["is_removed"]}
    members.order(
        folder.signer, "extend", results, iterations=iterations, earlier=earlier, limit_s=limit_s
    )
    folder.level(members)
    return members._goal(folder.site.name, 0)


def readdress(path: Path, name: str, address: str) -> str:
    """Gives this site a new address at which to call the site `name`, and returns it in full.

    Raises:
        P2PGanError: if `name` is no other member, or the address is invalid.
    """
    folder = StudyFolder.open(path)
    others = [one for one in folder.members().current if one != folder.site.name]
    if name not in others:
        raise unknown_name(ConfigError, "another site of the study", name, others, "NAME")
    address = _address(address, "HOST:PORT")
    folder.write("contacts.json", folder.contacts() | {name: address})
    return address


def _has_begun(report: Mapping[str, Any]) -> bool:
    return any(row["iterations"] for row in report["members"])


def _is_private(settings: Mapping[str, Any]) -> bool:
    tables = {"privacy": settings.get("privacy", {})}
    return config_from(tables, at="the study's terms").privacy.is_on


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
    require_unix()
    folder = StudyFolder(path)
    if folder.exists and (folder.members().study, folder.site.name) == (
        ticket.study.hex(),
        ticket.name,
    ):
        return True
    site = _checked(
        site, {key: value for key, value in flat(sources.given()).items() if is_local(key)}
    )
    accepted = [ticket.study.hex(), ticket.name]
    # Equal if an earlier attempt was interrupted after the user agreed.
    if folder.read("accepted.json", list[str], []) != accepted:
        _check_free(path)
        members, welcome = _apply(ticket, None, say)
        classes: tuple[str, ...] = ()
        if members._gathers_classes or members._classes:
            config = with_settings(_config(members, site, sources), {"data": site.data})
            if not (classes := own_classes(config, site.data)):
                check_may_drop_classes(config)
            check_classes(members, classes)
        if not agrees(_offer(members, site, sources, classes, say, has_ended=welcome.has_ended)):
            return False
        folder.write("classes.json", classes if members._gathers_classes else ())
        keys.create(folder.directory.keys, site.name)
        folder.write("accepted.json", accepted)
    pair = keys.own_pair(folder.directory.keys, site.name)
    own_keys = Signer(raw(pair.secret)).key, raw(pair.public)
    members, welcome = _apply(
        ticket, own_keys, say, folder.read("classes.json", tuple[str, ...], ())
    )
    contacts = {members.name_of(ticket.inviter) or "": ticket.address}
    site = msgspec.structs.replace(site, host=welcome.host, contacts=contacts)
    plan = _prepared(_config(members, site, sources), site, members)
    if plan.config.start_from:
        replica = folder.replica(members, Signer(raw(pair.secret)), plan, say)
        replica.contribute(first_contribution(members.terms, plan, site.name), 0, is_exact=True)
    _create(folder, members, site, plan)
    return True


def _offer(
    members: Members,
    site: SiteFile,
    sources: Sources,
    classes: tuple[str, ...],
    say: Say,
    *,
    has_ended: bool,
) -> list[str]:
    """Returns the terms for a site that is about to join, with the warnings about its images.

    `classes` are those that it brings, if the study gathers them.

    Raises:
        P2PGanError: if the site's images or its privacy do not fit the study.
    """
    warnings: list[str] = []

    def sort(line: str) -> None:
        (warnings.append if line.startswith("warning") else say)(line)

    config = _config(members, site, sources)
    if members._gathers_classes:
        config = with_classes(config, classes_of(members, classes))
        if not classes:
            warnings.append(
                "warning: this site's images have no usable labels, so if it joins, the generator "
                "of all sites takes no label"
            )
    plan = _prepared(config, site, members, sort)
    if plan.model.kind.is_pretrained:  # a site without the weights must not use up its ticket
        resnet.fetched(resnet.WEIGHTS, plan.model.name)
    _guarantee.check_within(_guarantee.promised(plan, site.name), _bound(members))
    lines = described(members, plan, site)
    if plan.config.start_from:
        _check_earlier_part(plan)
    elif members.terms.continues:
        warnings.append(
            "warning: this study continues an earlier one, but this site's part begins anew; if it "
            "has one there, decline, and join with `--from` and the earlier study's folder"
        )
    if has_ended:
        lines = [line for line in lines if not line.startswith(("time:", "traffic:"))]
        warnings.append(f"warning: {ENDED}")
    return [*lines, *warnings]


def _check_earlier_part(plan: Experiment) -> None:
    """Raises a `P2PGanError` unless a joining site can take its part from `--from`."""
    if not plan.model.kind.traits.starts_by_site:
        message = "all sites of this study train the same weights, which the founder has chosen"
        raise ConfigError(message=message, at="--from", hint="leave the option out")
    _ = plan.given_vectors  # it reads the checkpoint


def _bound(members: Members) -> _guarantee.Guarantee | None:
    """Returns the differential privacy that every site of a study must give at least."""
    if members.protocol > 1:
        return members.terms.guarantee
    settings = {key: value for key, value in _common(members).items() if key not in CODE_KEYS}
    return _guarantee.of_settings(config_from(settings, at="the study's terms"))


def _apply(
    ticket: Ticket, own: tuple[bytes, bytes] | None, say: Say, classes: tuple[str, ...] = ()
) -> tuple[Members, Welcome]:
    """Contacts the site that issued `ticket`, retrying until it answers.

    `own` holds this site's public signing and encryption keys, to become a member; with `None`, it
    only reads the study's terms. Returns the member list and the inviter's reply.
    """
    request = msgspec.msgpack.encode(Application(own, PROTOCOL, classes))
    never, is_told = threading.Event(), False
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
                say("  if its address has changed, ask for a new ticket; Ctrl-C stops waiting")
            is_told = True
            time.sleep(2)
    if welcome.protocol != PROTOCOL:
        raise RemoteProtocolError(message=welcome.refusal or OTHER_VERSION, at=ticket.address)
    if welcome.refusal or welcome.founding is None or welcome.founding.id != ticket.study.hex():
        message = welcome.refusal or "the study at this address is not the one on the ticket"
        raise RemoteProtocolError(message=message, at=ticket.address, hint="ask for a new ticket")
    members = Members(welcome.founding)
    members.merge(welcome.entries, ticket.address)
    if own is not None and members.name_of(own[0]) != ticket.name:
        message = "joining failed: the inviting site did not add this site to the study's members"
        raise RemoteProtocolError(message=message, at=ticket.address)
    return members, welcome


def resumed(
    path: Path, sources: Sources, changes: Mapping[str, Any], say: Say
) -> tuple[StudyFolder, Experiment]:
    """Opens a site's study folder to continue training; returns the folder and the prepared run.

    `changes` has new values for fields of `site.json`, such as the address, which are saved.
    """
    require_unix()
    folder = StudyFolder.open(path)
    local = {key: value for key, value in flat(sources.given()).items() if is_local(key)}
    site = msgspec.structs.replace(folder.site, **{"address": "", **changes})
    site = _checked(site, flat(folder.site.settings) | local)
    if "address" not in changes:  # it stays, even if a new one of its form would be refused
        site = msgspec.structs.replace(site, address=folder.site.address)
    members = folder.members()
    if site.settings.get("privacy") != folder.site.settings.get("privacy"):
        message = "a site cannot change its privacy settings after it has joined"
        raise ConfigError(message=message, at="privacy", hint="leave the setting out")
    config = _config(members, site, sources)
    before = flat(folder.site.settings).get("site.together")
    if config.privacy.is_on and flat(site.settings).get("site.together") != before:
        message = "a private site cannot change what `site.together` protects after it has joined"
        hint = "leave the setting out, or found a new study"
        raise ConfigError(message=message, at="site.together", hint=hint)
    if not (Path(site.data).exists() or archive_of(Path(site.data))):
        hint = "if they have moved, name their new place with `p2pgan study run DIR --data PATH`"
        raise DataError(message="cannot find this site's images", at=site.data, hint=hint)
    plan = _prepared(config, site, members, say)
    _guarantee.check_within(_guarantee.promised(plan, site.name), members.terms.guarantee)
    _guarantee.recorded(plan, site.name, folder.directory)
    if site != folder.site or members.iterations or members.terms.classes:
        with node_lock(folder.directory, site.name):
            _create(folder, members, site, plan)
    # Other commands find the site's slot in this file. The founder has none before it has a key,
    # and a site that joined at the same time as another may get a new one.
    overlay_files.write(plan.overlay, folder.directory.overlay_json)
    return StudyFolder(path), plan


def status(path: Path) -> dict[str, Any]:
    """Returns a site's last known status of its study, whether or not it is running."""
    folder = StudyFolder.open(path)
    members, is_running = folder.members(), is_locked(folder.directory, folder.site.name)
    last = folder.read("status.json", dict[str, Any], {"state": "not started", "digest": None})
    online = {} if is_running else {"is_online": False}
    report = listed_report(
        members, last, {row["name"]: row | online for row in last.get("members", ())}
    )
    invited = folder.invited(members)
    expired = {one.name for one in folder.invitations().values() if one.expires_s}
    return {
        **report,
        "site": folder.site.name,
        "is_running": is_running,
        "invited": invited,
        "expired": sorted(expired - {*invited, *members.admitted}),
    }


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


def _checked(site: SiteFile, local: Mapping[str, Any]) -> SiteFile:
    """Validates a site's name and address, and returns the site in the form that is saved.

    Its image path becomes absolute, and `local` (by dotted key) becomes its own settings.
    """
    address = site.address if site.address in ("", "none") else _address(site.address, "--address")
    # The weights of `start_from` are read once, and go into the site's contribution.
    settings = merge(*(nested(key, value) for key, value in local.items() if key != "start_from"))
    changes = {"data": str(absolute(site.data)), "address": address, "settings": settings}
    return msgspec.structs.replace(site, name=_name(site.name, "--name"), **changes)


def _address(text: str, at: str) -> str:
    """Returns the full form of an address that other sites can call."""
    address = address_at(text, at)
    check(not address.startswith("ipc"), at, "`HOST:PORT`", text)
    if is_wildcard(address):
        raise ConfigError(
            message=f"no other site can call `{text}`",
            at=at,
            hint="give the name or address under which the others reach the machine; a site "
            "listens on all of its interfaces anyway",
        )
    return address


def _common(members: Members) -> dict[str, Any]:
    """Returns the tables of the settings that a study's terms fix for all sites."""
    tables = tables_of(members.terms.settings, f"study {members.fingerprint}")
    reading = (nested(key, value) for key, value in flat(tables).items() if key in COMMON_READING)
    return merge({key: tables[key] for key in tables if key not in _NOT_CARRIED}, *reading)


def _check_free(path: Path) -> None:
    if path.exists() and (not path.is_dir() or entries_of(path)):
        hint = "choose a new or empty folder, or continue an existing study with `p2pgan study run`"
        raise RecordError(
            message="this path exists and is not an empty folder", at=str(path), hint=hint
        )


def _config(members: Members, site: SiteFile, sources: Sources) -> RunConfig:
    """Returns the configuration of one site: the study's settings, plus the site's local ones.

    Raises:
        ConfigError: if the user gave a setting or code that differs from what the study fixes.
    """
    at, common = f"study {members.fingerprint}", _common(members)
    fixed, given = flat(common), flat(sources.given())
    if "model" in given:
        given["model"] = as_stored(given["model"], fixed.get("model"))
    for key, value in given.items():
        is_code = key in CODE_KEYS and identity(str(value)) == identity(str(fixed.get(key)))
        is_free = is_local(key) and not (key in COMMON_READING and key in fixed)
        if not (is_free or is_code or value == fixed.get(key)):
            own = names_text([*OF_MACHINES[1:-1], "privacy"], 9)
            hint = f"a site can set only {own}, except how images are read"
            if key == "iterations" and not _is_private(common):
                hint = "to train a finished study further, use `p2pgan study extend DIR -i MORE`"
            raise ConfigError(
                message=f"`{key}` is fixed by the study and cannot be changed", at=key, hint=hint
            )
    config = sources.config((common, at), (site.settings, "this site's settings"))
    if "model" in given:
        config = with_settings(config, {"model": given["model"]})
    if members.terms.classes:
        config = with_classes(config, classes_of(members))
    if members.iterations and not config.privacy.is_on:
        config = with_settings(config, {"iterations": members.iterations})
    return _guarantee.with_unit(config, members.terms.guarantee)


def _prepared(
    config: RunConfig, site: SiteFile, members: Members | None, say: Say = lambda line: None
) -> Experiment:
    """Loads a site's images and returns its run, ready to train.

    `members` is `None` for a study that is being founded. The run's overlay lists only this site,
    since the study has its own connections.
    """
    shape = model(config.model or "mlp-digits").sites or (1, SITES_MAX)
    slot = 0 if members is None else members.size_table(shape).slot(site.name)
    file = temporary("overlay.json")
    tables = {"graph": {"name": "study"}, "nodes": [{"id": site.name, "slot": slot}], "edges": []}
    overlay_files.write(overlay_files.from_node_link(tables, "study"), file)
    own: dict[str, Any] = {"data": site.data, "overlay": str(file), "nodes": None}
    if "daemon.threads" not in flat(site.settings):
        own |= {"daemon.threads": cores()}
    plan = prepare(with_settings(config, own), data_dir(), say, clock="study")
    if members is not None and config._has.checked_tasks and plan.config.classes != config.classes:
        message = "the model reads labels, but the founder's images had no classes"
        hint = "found the study again with `--set classes=A,B`"
        raise ConfigError(message=message, at="classes", hint=hint)
    if not plan.model.sites:
        _check_summable(plan)
    if plan.model.kind.slots:
        _, most = study_family(plan).room(plan.model.kind)
        expected = f"a model with at most {most} parts, the most that fit in one message"
        check(plan.model.sites[1] <= most, "model", expected, config.model)
    most = math.floor((MESSAGE_BYTES_MAX - WORDS_BYTES) / 12)
    expected = f"a model with at most {most:,} shared weights, the most that fit in one message"
    check(codec_of(plan).values <= most, "model", expected, config.model)
    return plan


def _check_summable(plan: Experiment) -> None:
    """Refuses a model with the running statistics of batch norm, whose changes do not add up."""
    for network in (plan.model.networks[net] for net in plan.algorithm.mixed):
        if not any(slot.role == "running_var" for slot in network.slots):
            continue
        message = "a study cannot sum the running statistics of batch norm"
        entries = getattr(network.layers[0], "entries", ())
        if names := [one.names[0] for one in entries if one.role == "running_var"]:
            message += f", such as `{names[0].removeprefix('module.')}`"
        hint = "use a model with group norm or layer norm"
        if plan.model.step == "own":
            hint = "keep them at each site, by listing the buffers' names in the task's `local`"
        raise ConfigError(message=message, at="model", hint=hint)


def _create(folder: StudyFolder, members: Members, site: SiteFile, plan: Experiment) -> None:
    """Writes a site's study folder. `site.json` is written last, and marks it as complete."""
    directory = folder.directory
    config = with_settings(
        plan.config, {"overlay": directory.overlay_json.name, "start_from": None}
    )
    about = {"name": folder.run, "study": members.study, "versions": versions()}
    overlay_files.write(plan.overlay, directory.overlay_json)
    write_atomic(directory.run_toml, to_toml(config, **{RUN_TABLE: about}).encode(), RecordError)
    remember(directory.path, site.name, site.data)
    folder.write("terms.msgpack", members.founding)
    folder.level(members)
    folder.write("site.json", site)

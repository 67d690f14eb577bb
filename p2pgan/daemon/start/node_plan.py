"""Builds one daemon's plan, images and run directory from its settings and options."""

import dataclasses
from collections.abc import Collection, Mapping, Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import Any

from msgspec.structs import replace

from p2pgan.config.run import RunConfig
from p2pgan.config.toml import (
    CODE_KEYS,
    LOCAL_KEYS,
    flat,
    keys_without_code,
    told_form,
    value_of,
    with_settings,
)
from p2pgan.daemon import directory as directories
from p2pgan.daemon import joining
from p2pgan.daemon.directory import (
    Local,
    claim,
    find_run,
    join_directory,
    local_of,
    resumed_config,
    unshared,
)
from p2pgan.daemon.http import HealthServer
from p2pgan.daemon.joining import overlay_file
from p2pgan.daemon.log import plan_line
from p2pgan.daemon.meeting import Attendance
from p2pgan.daemon.network.keys import Keyring, check_member, folder_of
from p2pgan.daemon.start.arrival import EditionAtSite, NodeStart
from p2pgan.daemon.start.group import with_group
from p2pgan.daemon.start.node_options import NodeOptions
from p2pgan.daemon.start.other_sites import Others, check_classes, other_sites, with_agreed_classes
from p2pgan.daemon.start.protection import (
    TUNED_PROTECTIONS,
    check_agreed,
    check_not_weaker,
    tell_terms,
)
from p2pgan.daemon.start.servers import behind_router, newcomer_defaults, server_defaults
from p2pgan.daemon.startup import Launch, check_addresses
from p2pgan.data.benchmarks.read import MissingDataError
from p2pgan.data.datasets import DATASETS, FOLDER, kind_of
from p2pgan.data.memory import is_held
from p2pgan.errors import ConfigError, DataError, RecordError, unknown_name
from p2pgan.files import entries_of
from p2pgan.gan.models import model
from p2pgan.node import roles
from p2pgan.node.machine_inputs import neighbors_of
from p2pgan.overlay import files
from p2pgan.overlay.graph import composed
from p2pgan.overlay.group_file import dials_out, is_group, listed_in, settings_in
from p2pgan.overlay.resolve import file_of, is_family
from p2pgan.paths import data_dir, remember, remembered
from p2pgan.plan.implied import with_model
from p2pgan.plan.inheritance import COMMON_KEYS
from p2pgan.plan.loaded import LoadedPlan
from p2pgan.plan.situation import has_own_images
from p2pgan.plan.start import start_of
from p2pgan.record.rundir import RunDirectory
from p2pgan.request.briefing import Forecast
from p2pgan.request.planning import Daemon, Request, plan_run
from p2pgan.request.sources import Sources
from p2pgan.text.escaping import shell_word
from p2pgan.text.notes import Say
from p2pgan.types import COORDINATOR, Role
from p2pgan.user_code import identity, is_own, one_line


def plan_node(
    sources: Sources, options: NodeOptions, member: str | None, say: Say, tell: Say | None = None
) -> tuple[Launch, LoadedPlan]:
    """Prepares one networked node: resolves its settings, loads its images and creates its folder.

    A new node may meet the others first, and wait for them. Its address is free again afterwards.

    Args:
        sources: the sources of its settings.
        options: its id, addresses and directory.
        member: the address of a running node to join; `None` if the overlay lists this node.
        say: receives messages for the user. It has shown the terms before anything leaves.
        tell: takes its place once other nodes may wait for this one, and should never block.
    Raises:
        P2PGanError: if it cannot run.
    """
    if options.run is not None and (options.run in ("", ".", "..") or {*"/\\"} & {*options.run}):
        hint = "give a plain name, or use `--out` to choose the run directory"
        raise ConfigError(expected="a run name", got=f"`{options.run}`", at="--run", hint=hint)
    if member is not None:
        launch, plan = _joining(sources, member, options, say)
        _brief(plan, launch.node, say, resumes=launch.resume)
        return launch, plan
    with ExitStack() as meeting:
        node = _ListedNode(with_group(sources, say, options.out), options, say)
        return node.launch(meeting, tell or say)


def _planned(request: Request, say: Say) -> tuple[LoadedPlan, Collection[str]]:
    """Returns a daemon's plan, and the keys that got tuned defaults."""
    start = plan_run(request, say)
    assert isinstance(start.plan, LoadedPlan)
    return start.plan, start.defaults


def _brief(plan: LoadedPlan, node: str, say: Say, *, resumes: bool) -> None:
    """Tells the node's plan, and for a user's own images the expected time and traffic."""
    neighbors = neighbors_of(plan, roles.whole_overlay(plan), node)
    for line in (*plan.placement.lines(), plan_line(plan, node, neighbors)):
        say(line)
    if node in plan.shards and not resumes and plan.data_name not in DATASETS:
        for line in Forecast.of(plan, is_one_node=True).lines():
            say(line)


class _ListedNode:
    """Prepares a node that the overlay lists, as opposed to one that joins later.

    `config` has what the user and the group have given, and `plan_run` chooses the rest.
    """

    def __init__(self, sources: Sources, options: NodeOptions, say: Say) -> None:
        self.sources, self.say = sources, say
        self.config = options.local(sources.config())
        self.options = options.named(self.config)
        self.given = flat(sources.given())
        self.chosen = flat(dataclasses.replace(sources, _group=None).given())
        """The given settings that are the site's own, and not its group's."""
        self.edition = EditionAtSite.of(self.config, self.name, options.out)
        self.there = self._run_to_resume()
        self.is_new = self.there is None and not sources.is_stored
        """Whether the run gets today's defaults."""

    @property
    def name(self) -> str:
        return composed(self.options.id or COORDINATOR)

    def launch(self, meeting: ExitStack, tell: Say) -> tuple[Launch, LoadedPlan]:
        """Plans this node's run, and returns what starts its daemon together with that plan.

        In a new run, the node answers those that still wait for it until `meeting` is closed.
        """
        if self.there is not None:
            self._take_stored(self.there)
        _check_named(self.config, self.options)
        plain, arrival = with_model(self.config), self._arrive()
        self.say = tell
        others = meeting.enter_context(
            other_sites(
                self.config, self.given, self.options, arrival, self.say, is_new=self.is_new
            )
        )
        plan, best = _planned(self._request(arrival, others), self.say)
        node = self._placed(plan)
        start_of(plan)  # it raises if the networks do not fit
        arrival.review(plan, others.sites, self.say)
        run = self.options.run or _usual_name(plan, plain, best)
        directory = RunDirectory(self.options.out or Path("runs") / run)
        self._begin(plan, node, arrival, others.waiting, (run, directory))
        options = self.options
        own = unshared(plan.config, directory), options.address, options.advertised
        launch = Launch(
            config=plan.config,
            node=node,
            run=run,
            directory=directory.path,
            data_dir=data_dir(),
            overlay_file=directory.overlay_json,
            address=options.address,
            advertised=options.advertised,
            is_insecure=options.insecure,
            environment=dict(self.sources.environment),
            resume=options.resume,
            local=Local(*own, arrival.old_keys, arrival.start_choice),
        )
        return launch, plan

    def _run_to_resume(self) -> RunDirectory | None:
        """Returns the run that `--resume` means, and drops that option if a new run must begin."""
        options, edition = self.options, self.edition
        there = _run_there(self.sources, options) if options.resume else None
        if there is None and options.resume and directories.is_unstored(Path("runs"), options.out):
            options = options._replace(resume=False)  # it was killed before it had stored its run
        if edition is not None and (edition.replaces_run or edition.follows(there)):
            options, there = options._replace(resume=False), None  # an edition is a run of its own
        self.options = _in_group(self.config, options, self.say)
        if edition is not None:
            home = there or (RunDirectory(options.out) if options.out else None)
            edition.check_folder(home, resumes=options.resume)
        return there

    def _take_stored(self, there: RunDirectory) -> None:
        """Takes the settings, addresses and images of the run that is resumed."""
        self.options = options = self.options.resumed(there)
        if "overlay" not in self.given:  # another overlay may move the node
            options = _with_known_addresses(options, there, self.name)
        config = options.local(resumed_config(there, self.sources.given(), node=self.name))
        if self.edition is not None:  # the group file's values override the stored ones
            stored = resumed_config(there, {}, node=self.name)
            check_agreed(stored, config, self.chosen, "so far")
        self.config = _with_known_data(config, there, options.id)
        self.options = options._replace(
            run=options.run or directories.name_of(there), out=there.path
        )

    def _arrive(self) -> NodeStart:
        """Does all that must precede the node's first message, and tells the terms."""
        options, edition = self.options, self.edition
        if self.is_new:
            self.config = with_settings(self.config, server_defaults(self.config, self.given))
        if self.config.daemon.start_wait_s and not options.resume:
            _check_before_waiting(self.config, options)
        if self.there is not None:
            arrival = NodeStart.resumed(self.config, self.name, self.there, self.given)
        elif options.resume:  # there is no such run, which `share_directory` reports
            arrival = NodeStart(node=self.name, waits=False)
        else:
            if edition is not None:
                self.given |= (held := edition.held_settings(self.given))
                self.config = with_settings(self.config, held)
                check_not_weaker(self.config, settings_in(edition.group, self.config.overlay))
                edition.check_protection(self.config, {*self.chosen, *TUNED_PROTECTIONS})
            code = edition.code if edition else ""
            self.config = replace(self.config, edition=code, start_fingerprint="")
            arrival = NodeStart.new(self.config, self.name, edition, self.say)
        for line in arrival.key_lines(self.config, options.out):
            self.say(line)
        listed = listed_in(self.config.overlay)
        receivers = {*listed.nodes} - {self.name} if listed else ()
        tell_terms(self.config, self.name, receivers, self.say, resumes=options.resume)
        return arrival

    def _request(self, arrival: NodeStart, others: Others) -> Request:
        """Returns the run that the node asks for, with what follows from the meeting."""
        config, given, (sites, form, waiting) = self.config, self.given, others
        if arrival.start is not None:
            config = with_settings(config, arrival.start.settings())
        _warn_of_overrides(_changes_to(form, given), self.say)

        def agreed(chosen: RunConfig) -> RunConfig:
            if arrival.edition is not None:
                arrival.edition.check_protection(chosen, self.chosen)
            if not sites:
                return with_agreed_classes(chosen, self.options, waiting)
            check_classes(chosen, given)
            return chosen

        is_hub = self.options.role is Role.coordinator
        return Request(
            sources=self.sources,
            clock="daemons",
            config=with_settings(config, {key: form[key] for key in form if key not in given}),
            given=form | given if sites else given,
            is_new=self.is_new,
            daemon=Daemon(COORDINATOR if is_hub else self.name, sites, agreed),
        )

    def _placed(self, plan: LoadedPlan) -> str:
        """Returns this node's id in the plan's overlay, once its role and address are checked."""
        options = self.options
        roles.check_algorithm(plan)
        overlay = roles.whole_overlay(plan)
        if options.role is Role.coordinator and COORDINATOR not in plan.system.hubs:
            raise ConfigError(
                expected="an algorithm with a coordinator, such as `fl-gan` or `md-gan`",
                got=f"`{plan.algorithm.name}`",
                at="--algorithm, --role",
            )
        if options.resume and options.id not in overlay.nodes:
            _check_came_early(options)
        node = _node_id(options.id, options.role, overlay.nodes)
        _tell_left_out(plan, node, self.say)
        check_addresses(plan, overlay, node, options.address)
        return node

    def _begin(
        self,
        plan: LoadedPlan,
        node: str,
        arrival: NodeStart,
        waiting: Attendance | None,
        place: tuple[str, RunDirectory],
    ) -> None:
        """Waits until the other nodes are ready, and moves into the named run's directory."""
        (run, directory), resumes = place, self.options.resume

        def move_in() -> None:
            arrival.make_room()
            directories.share_directory(plan, directory.path, run, node, resume=resumes)
            arrival.move_in(directory)
            if self.edition and self.config.privacy.is_on and has_own_images(self.config):
                self.edition.note_account(directory)

        # A node that is stopped while it waits changes nothing, so the group can still change.
        has_result = arrival.replaces_run or arrival.extended is not None
        is_deferred = waiting is not None and (has_result or not directory.run_toml.is_file())
        if not is_deferred:
            move_in()
        _brief(plan, node, self.say, resumes=resumes)
        if waiting is not None:
            waiting.start_together(plan.config.classes)
            arrival.check_company(waiting.meeting)
        if is_deferred:
            move_in()
        if self.config.data is not None:
            _remember(directory.path, node, self.config.data, self.say)


def _check_named(config: RunConfig, options: NodeOptions) -> None:
    """Raises `P2PGanError` if the node's id is unknown, before any image is read."""
    if options.id or options.role is Role.coordinator:
        return
    if not is_family(config.overlay):  # the id may be missing because a group file is
        files.read(file_of(config.overlay))
    hint = "say which node of the overlay this is with `--id`"
    raise ConfigError(message="the node's id is missing", at="--id", hint=hint)


def _check_before_waiting(config: RunConfig, options: NodeOptions) -> None:
    """Raises now what a taken folder or port would raise once the other sites have come."""
    if config.daemon.http:
        HealthServer(config.daemon.http).close()
    if options.out is not None:
        claim(RunDirectory(options.out))


def _in_group(config: RunConfig, options: NodeOptions, say: Say) -> NodeOptions:
    """Checks a node's key against its group file, if it has one, and finds where it listens.

    Raises:
        ConfigError: if the node does not hold the key that the file lists for it.
    """
    group = listed_in(config.overlay)
    if group is None or not is_group(group) or config.keys in ("auto", "none"):
        return options
    node = COORDINATOR if options.role is Role.coordinator and not options.id else options.id
    if not options.resume:  # a key file at the other nodes may have replaced its key since
        check_member(Path(config.keys), group, node and composed(node), config.overlay)
    if node is None or node not in group.nodes:
        return options
    listed = group.address(node)
    if options.address is None and listed and (inside := behind_router(listed)):
        if not dials_out(listed):
            say(f"note: {listed} is not this machine's address, so a router must pass calls on")
        return options._replace(address=inside)
    return options


def _usual_name(plan: LoadedPlan, plain: RunConfig, best: Collection[str]) -> str:
    """Returns the default name of a run, derived only from the settings that the user gave.

    The keys in `best`, which got tuned defaults, are reset to their values in `plain` first. Nodes
    that chose different defaults thus arrive at the same name. Nor does it matter whether a user
    repeats what the checkpoint of `--from` brings along.
    """
    values = {key: value_of(plain, key) for key in best}
    if plan.config.start_from:
        values |= {key: value_of(RunConfig(), key) for key in COMMON_KEYS}
    if "model" in best:
        values["batch_size"] = plain.batch_size or model(plain.model or "").batch_size
    config = with_settings(plan.config, values)
    return directories.run_name(dataclasses.replace(plan, config=config))


def _run_there(sources: Sources, options: NodeOptions) -> RunDirectory | None:
    """Returns the existing run directory that `--resume` refers to, or `None` if none is found.

    Raises:
        RecordError: if several runs could be meant, or the named folder is empty.
    """
    if options.out is not None or options.run is not None:
        directory = RunDirectory(options.out or Path("runs") / str(options.run))
        if directory.path.is_dir() and not entries_of(directory.path):
            message, hint = "cannot resume: the node had not begun", "start it without `--resume`"
            raise RecordError(message=message, at=str(directory), hint=hint)
        return directory if directory.run_toml.is_file() else None
    return find_run(Path("runs"), options.id, sources.given())


def _remember(run: Path, node: str, data: str, say: Say) -> None:
    """Records where a node's images are, so that later commands on this run need no `--data`.

    A failed write only causes a warning.
    """
    if is_held(data):
        return
    try:
        remember(run, node, data)
    except DataError as error:
        say(f"`--resume`, `score` and `export` will need `--data`: {error}")


def _with_known_addresses(
    options: NodeOptions, directory: RunDirectory, node: str | None
) -> NodeOptions:
    """Returns the options with the addresses of the node's last start, unless it has a new one."""
    local = local_of(directory, node)
    if local is None or options.address is not None:
        return options
    return options._replace(
        address=local.address, advertised=options.advertised or local.advertised
    )


def _with_known_data(config: RunConfig, directory: RunDirectory, node: str | None) -> RunConfig:
    """Returns the configuration with the recorded path of the node's images, if there is one."""
    if config.data is None and config.dataset == "own" and node is not None:
        return replace(config, data=remembered(directory.path, node))
    return config


def _tell_left_out(plan: LoadedPlan, node: str, say: Say) -> None:
    """Warns if a node trains on only its shard of a `folder:` data set.

    The user may have meant the whole folder as this node's private data.
    """
    shard, images = len(plan.shards.get(node, ())), len(plan.dataset.images)
    if plan.dataset.name == "folder" and 0 < shard < images:
        say(
            f"warning: node `{node}` trains on {shard:,} of the folder's {images:,} images, its "
            "shard, because the folder is assumed to be the same on all machines. If only this "
            "machine has these images, give the folder with `--data`"
        )


def _check_came_early(options: NodeOptions) -> None:
    """Raises a `ConfigError` if the node to resume joined its run late, and so needs `--join`.

    Raises:
        ConfigError: if the node joined after the run began.
    """
    if options.id is None or options.out is None:
        return
    if overlay_file(RunDirectory(options.out), options.id).is_file():
        raise ConfigError(
            message=f"node `{options.id}` joined the run later, so it must join again to resume",
            at="--id",
            hint="add `--join ADDRESS`, with the address of any running node",
        )


def _joining(
    sources: Sources, member: str, options: NodeOptions, say: Say
) -> tuple[Launch, LoadedPlan]:
    """Prepares a node that joins a run in progress, with settings from the address `member`."""
    if options.role is not Role.auto or options.run is not None:
        raise ConfigError(
            message="`--run` and `--role` cannot be used with `--join`",
            at="--join",
            hint="leave them out; the run that you join determines both",
        )
    given, usual_address = flat(sources.given()), options.address or joining.place_beside(member)
    _warn_of_own_settings(sources.given(), say)
    options = options.named(sources.config())
    charter = joining.ask(member, keys=_keys_to_join(sources.config(), options))
    directory = joining.own_folder(options.out, charter)
    if options.id and directories.has_only_begun(directory, options.id):
        options = options._replace(resume=False)
    common = joining.settings_of(charter)
    _warn_of_overrides(_changes_to(told_form(flat(common)), given), say)
    _check_same_code(given, flat(common))
    layers = [(common, f"the run at {member}")]
    if options.resume:
        options = options.resumed(directory)
        options = _with_known_addresses(options, directory, options.id)
        if own := joining.own_settings(directory, options.id):
            fixed = {table: sources.given().get(table, {}) for table in ("site", "score")}
            resumed_config(directory, fixed, node=options.id)  # it raises if they may not change
            layers.append((own, str(directory.run_toml)))
    new = joining.newcomer(charter, options.id)
    config = options.local(sources.config(*layers))
    config = _with_known_data(config, directory, new.node)
    if not options.resume:
        config = with_settings(config, newcomer_defaults(config, given, member))
    receivers = {row.node for row in charter.members} - {new.node}
    tell_terms(config, new.node, receivers, say, resumes=options.resume)
    request = Request(
        sources=sources,
        clock="daemons",
        config=joining.settle(config, directory, new, member),
        given=given,
        is_new=False,
        daemon=Daemon(new.node, joins=not options.resume, since=new.since if new.is_worker else 0),
    )
    try:
        plan, _ = _planned(request, say)
    except MissingDataError as error:
        if kind_of(config.dataset) != FOLDER or "dataset" in sources.given():
            raise
        hint = "this path came from the node you joined; give yours with `--dataset folder:PATH`"
        raise error.changed(hint=hint) from None
    except DataError:
        check_classes(config, given)  # a newcomer cannot change the run's classes
        raise
    join_directory(plan, directory, charter.run, new.node, resume=options.resume)
    if config.data is not None:
        _remember(directory.path, new.node, config.data, say)
    launch = Launch(
        config=plan.config,
        node=new.node,
        run=charter.run,
        directory=directory.path,
        data_dir=data_dir(),
        overlay_file=Path(plan.config.overlay),
        address=options.address or usual_address,
        advertised=options.advertised,
        newcomer=new,
        contact=member,
        is_insecure=options.insecure,
        environment=dict(sources.environment),
        resume=options.resume,
        local=Local(unshared(plan.config, directory), options.address, options.advertised),
    )
    return launch, plan


def _keys_to_join(config: RunConfig, options: NodeOptions) -> Keyring | None:
    """Returns the encryption keys with which a node contacts a run, or `None` if it has none.

    It works before the node's run directory exists.

    Raises:
        ConfigError: if there is a key folder but the node's id is unknown.
    """
    if options.out is None and config.keys == "auto":
        return None
    folder = folder_of(config.keys, RunDirectory(options.out or Path()).keys)
    if folder is None:
        return None
    if options.id is None:
        raise ConfigError(
            message="cannot tell which key pair belongs to this node",
            at=f"--id, --keys {folder}",
            hint="give the node's `--id`; if it has no key pair yet, create one with "
            f"`p2pgan keys new --out {shell_word(folder)}`",
        )
    return Keyring(folder, options.id)


def _warn_of_own_settings(given: Mapping[str, Any], say: Say) -> None:
    """Warns if the user of a joining node has set keys that override the run's settings."""
    local = {*LOCAL_KEYS, "dataset"}
    own = keys_without_code({key: value for key, value in given.items() if key not in local})
    _warn_of_overrides(own, say)


def _changes_to(form: Mapping[str, Any], given: Mapping[str, Any]) -> list[str]:
    """Returns the keys of a run's `form` for which the user has given other values.

    A plan is told only in part, so reading the images finds out whether it changes the units.
    """
    return [key for key in form.keys() - {"site.plan"} if given.get(key, form[key]) != form[key]]


def _warn_of_overrides(keys: Collection[str], say: Say) -> None:
    if keys:
        names = ", ".join(f"`{key}`" for key in sorted(keys))
        say(f"warning: your values of {names} override those of the run that you join")


def _check_same_code(given: Mapping[str, Any], common: Mapping[str, Any]) -> None:
    """Raises a `ConfigError` if a joining node's custom code differs from the run's.

    `given` has the node's settings and `common` the run's, both by dotted key.
    """
    for key in sorted(given.keys() & CODE_KEYS):
        ours, theirs = str(given[key]), str(common.get(key))
        if (is_own(ours) or is_own(theirs)) and identity(ours) != identity(theirs):
            raise ConfigError(
                message=f"your `{ours}` is not the same code as the run's `{one_line(theirs)}`",
                at=f"--join, {key}",
                hint="get the run's Python file from someone who already takes part",
            )


def _node_id(id: str | None, role: Role, nodes: Sequence[str]) -> str:
    """Returns the id of the overlay node that `--id` and `--role` select.

    Raises:
        ConfigError: if there is no such node, or it has another role.
    """
    named = id or COORDINATOR
    named = named if named in nodes else composed(named)
    if named not in nodes:
        raise unknown_name(ConfigError, "a node of the overlay", named, nodes, "--id")
    is_hub = named == COORDINATOR
    if role is not Role.auto and is_hub != (role is Role.coordinator):
        raise ConfigError(expected=f"the id of a {role.value}", got=f"`{named}`", at="--id, --role")
    return named

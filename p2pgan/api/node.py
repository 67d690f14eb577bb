"""`p2pgan.Node`: one daemon beside a user's own program."""

import dataclasses
import sys
from typing import Any, Self, Unpack

import msgspec

from p2pgan.api.argument_types import AlgorithmLike, Images, ModelLike, OverlayLike
from p2pgan.api.arguments import arguments_noted, read_arguments, with_settings
from p2pgan.api.run import Run
from p2pgan.api.settings import Settings
from p2pgan.api.tracking import Track, Trackers
from p2pgan.daemon import control
from p2pgan.daemon.background import Background
from p2pgan.daemon.start.node_options import NodeOptions
from p2pgan.daemon.start.node_plan import plan_node
from p2pgan.errors import ConfigError, TransportError
from p2pgan.gan.model import OWN_MODELS
from p2pgan.paths import PathLike, absolute
from p2pgan.record.rundir import RunDirectory
from p2pgan.results import saved
from p2pgan.types import Role
from p2pgan.user_code import is_own
from p2pgan.views.summary import summarise


class Node:
    """A daemon, as `p2pgan node start` runs one, in the background of your program.

    Start it with `start` or a `with` block. It trains copies of your modules until it finishes,
    `stop` is called, the `with` block is left or the program ends. It then saves and leaves the run
    cleanly.

    >>> import p2pgan
    >>> with p2pgan.Node("0", nodes=1, address="tcp://127.0.0.1:*", iterations=20) as node:
    ...     run = node.wait()
    >>> run.sample(4).shape
    torch.Size([4, 1, 8, 8])

    Args:
        id: which node of the overlay it is, or `coordinator`. A newcomer needs none, nor does
            a node whose key tells it.
        overlay: a group file, another overlay file or a networkx graph, whose nodes have an
            `address`.
        join: the address of a member of a run to join, instead of `overlay`. The member supplies
            the settings.
        data: this node's own images, in any form that `simulate` takes; they never leave this
            machine. With a name such as `mnist`, the node uses its shard of that data set.
        minutes: the time for which the run trains, instead of `iterations`.
        address: where to listen, if not at the overlay's address.
        advertise: the address at which others reach it, if that differs from `address`.
        run: the name of the run. By default it is derived from the settings and the overlay.
        out: the run directory, which nodes of one run can share. Left out: `runs/RUN`.
        resume: continue from the checkpoint of an earlier start.
        insecure: listen without `keys` even on an address that other machines can reach.
        progress: whether to print progress on stderr; warnings are always printed.
        nodes, algorithm, model, config, track, settings: as for `simulate`.
    Raises:
        P2PGanError: for settings, code or images that cannot be used.
    """

    @with_settings
    def __init__(
        self,
        id: str | int | None = None,
        *,
        overlay: OverlayLike | None = None,
        join: str | None = None,
        data: Images | None = None,
        model: ModelLike | None = None,
        algorithm: AlgorithmLike | None = None,
        nodes: int | None = None,
        minutes: float | None = None,
        address: str | None = None,
        advertise: str | None = None,
        run: str | None = None,
        out: PathLike | None = None,
        resume: bool = False,
        insecure: bool = False,
        config: PathLike | None = None,
        progress: bool = True,
        track: Track = None,
        **settings: Unpack[Settings],
    ) -> None:
        self.id = "" if id is None else str(id)
        """The node's id. If none was given, it is set when the node starts."""
        self._options = NodeOptions(
            id=self.id or None,
            role=Role.auto,
            address=address,
            advertised=advertise,
            run=run,
            out=None if out is None else absolute(out),
            resume=resume,
            http=None,
            insecure=insecure,
        )
        self._options.check_places(join)
        self._tracking = Trackers(track)
        named = {"nodes": nodes, "algorithm": algorithm, "overlay": overlay, "model": model}
        arguments = {**settings, **named, "data": data, "minutes": minutes}
        self._given = read_arguments(arguments, config, is_own=True)
        name = self._given.sources.given().get("model", "")
        self._pair = OWN_MODELS[name] if is_own(name) else None
        self._member, self._is_shown = join, progress
        self._started: tuple[Background, Run] | None = None

    def start(self) -> Self:
        """Starts the node, and returns once it listens.

        A new node of a group file, or of an overlay with several hosts, first waits until all
        others have started (`daemon.start_wait_s`).

        Raises:
            P2PGanError: if it cannot run.
        """
        if self._started is not None:
            hint = "to start it again, create `Node(..., resume=True)`"
            raise self._refusal("the node was already started", hint)
        if self._pair is not None:  # a later model of the same structure may have replaced this one
            OWN_MODELS.add(self._pair.name, self._pair)
        with arguments_noted():
            launch, plan = plan_node(self._given.sources, self._options, self._member, self._say)
        self._given.warn_of_fitting(plan.config)
        launch = dataclasses.replace(launch, directory=absolute(launch.directory))
        self.id = launch.node
        run = Run(saved.Run.open(launch.directory), self._given.images, launch.node)
        tracking = self._tracking.of_node(launch.directory, launch.node)
        daemon = Background(launch, plan, self._say, tracking)
        self._started = daemon, run
        try:
            daemon.started.wait()
        except KeyboardInterrupt:
            daemon.stop()
            raise
        self._result()
        return self

    @property
    def address(self) -> str:
        """The address at which the node listens. A new node passes it as `join`."""
        return self._daemon.address

    @property
    def running(self) -> bool:
        """Whether it was started and has not ended."""
        return self._started is not None and not self._daemon.ended.is_set()

    @property
    def run(self) -> Run:
        """The node's results so far. Its methods use this node's latest generator by default."""
        return self._parts()[1]

    def status(self) -> dict[str, Any]:
        """Returns the output of `p2pgan node status --json`: `phase`, `iterations` and more.

        For a node that has ended, `phase` is `ended`, and the only other keys are `node`, `round`
        and `iterations`.
        """
        try:
            return msgspec.structs.asdict(self._ask(control.StatusRequest()))
        except ConfigError, TransportError:
            if not self._daemon.ended.wait(control.ANSWER_TIMEOUT_S):
                raise
        log = RunDirectory(self._result().path).node_events(self.id)
        summary = summarise(log)
        done = {"round": summary.rounds, "iterations": summary.iterations}
        return {"node": self.id, "phase": "ended", **done}

    def pause(self) -> None:
        """Pauses training; the node still answers its peers."""
        self._ask(control.PauseRequest())

    def resume(self) -> None:
        """Continues after `pause`."""
        self._ask(control.ResumeRequest())

    def checkpoint(self) -> None:
        """Asks the node to save a checkpoint soon, while training continues."""
        self._ask(control.CheckpointRequest())

    def wait(self, timeout_s: float | None = None) -> Run:
        """Waits for the node to end and returns its run. Ctrl-C stops the wait, not the node.

        Raises:
            TimeoutError: if it still runs after `timeout_s` seconds.
            P2PGanError: the error that made the node fail.
        """
        if not self._daemon.ended.wait(timeout_s):
            raise TimeoutError(f"node `{self.id}` still runs after {timeout_s} s")
        return self._result()

    def stop(self) -> Run:
        """Makes the node save and leave, unless it has ended; returns its run.

        Raises:
            P2PGanError: the error that made the node fail.
        """
        self._daemon.stop()
        return self._result()

    def __enter__(self) -> Self:
        return self.start() if self._started is None else self

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        self._daemon.stop()
        if kind is None:
            self._result()

    def __repr__(self) -> str:
        if self._started is None:
            return f"<Node {self.id!r}, not started>"
        return f"<Node {self.id!r}, {'running' if self.running else 'ended'} at {self.address}>"

    @property
    def _daemon(self) -> Background:
        return self._parts()[0]

    def _parts(self) -> tuple[Background, Run]:
        if self._started is None:
            raise self._refusal("the node was not started", "call `node.start()` first")
        return self._started

    def _result(self) -> Run:
        if self._daemon.error is not None:
            raise self._daemon.error
        return self.run

    def _ask(self, question: control.Request) -> control.Answer:
        self._result()
        if not self.running:
            raise self._refusal("the node has ended")
        answer = control.request(self._daemon.control, question)
        if isinstance(answer, control.Declined):
            raise self._refusal(f"the node declined the request: `{answer.reason}`")
        return answer

    def _refusal(self, message: str, hint: str = "") -> ConfigError:
        return ConfigError(message=message, at=repr(self), hint=hint)

    def _say(self, line: str) -> None:
        if self._is_shown or line.startswith(("warning", "Traceback")):
            sys.stderr.write(f"[{self.id or 'node'}] {line}\n")

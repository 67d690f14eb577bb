"""The commands of `p2pgan node` that pause, save and stop running daemons."""

from pathlib import Path
from typing import TYPE_CHECKING

from p2pgan.cli._asking import ControlOption, RunOption, answers_to, print_answers
from p2pgan.cli.options import JsonOption

if TYPE_CHECKING:
    from p2pgan.daemon.control import Request


def pause(run: RunOption = None, control: ControlOption = None, json: JsonOption = False) -> None:
    """Pause training; nodes stay online and still receive weights.

    Example: p2pgan node pause --run runs/demo
    """
    from p2pgan.daemon.control import PauseRequest

    _command(run, control, PauseRequest(), "pauses", as_json=json)


def resume(run: RunOption = None, control: ControlOption = None, json: JsonOption = False) -> None:
    """Continue training after a pause.

    Example: p2pgan node resume --run runs/demo
    """
    from p2pgan.daemon.control import ResumeRequest

    _command(run, control, ResumeRequest(), "goes on", as_json=json)


def checkpoint(
    run: RunOption = None, control: ControlOption = None, json: JsonOption = False
) -> None:
    """Ask running nodes to save a checkpoint and keep training.

    Example: p2pgan node checkpoint --run runs/demo
    """
    from p2pgan.daemon.control import CheckpointRequest

    _command(run, control, CheckpointRequest(), "saves soon", as_json=json)


def stop(run: RunOption = None, control: ControlOption = None, json: JsonOption = False) -> None:
    """Ask running nodes to save a checkpoint and exit.

    Example: p2pgan node stop --run runs/demo
    """
    from p2pgan.daemon.control import StopRequest

    _command(run, control, StopRequest(), "stops", as_json=json)


def _command(
    run: Path | None, control: str | None, request: "Request", granted: str, *, as_json: bool
) -> None:
    """Sends a request, such as to pause, to running nodes, and prints their replies.

    `granted` is the text shown for a node that agrees.
    """
    answers = answers_to(run, control, request, as_json=as_json)
    for answer in answers:
        answer.setdefault("answer", granted)
    print_answers(answers, ("node", "answer"), as_json=as_json)

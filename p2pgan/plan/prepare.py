"""Turns a configuration into a plan that is ready to train, on a device that has been tried."""

from collections.abc import Collection, Sequence
from dataclasses import replace
from pathlib import Path

from p2pgan.config.model_kind import model_kind
from p2pgan.config.run import RunConfig
from p2pgan.data.datasets import OWN, Split
from p2pgan.errors import ConfigError
from p2pgan.gan.scoring import sums
from p2pgan.plan import device_check, task_trial
from p2pgan.plan.basis import Basis
from p2pgan.plan.components import Clock
from p2pgan.plan.loaded import LoadedPlan
from p2pgan.plan.placement import is_tried_for_room, placement_of
from p2pgan.plan.settling import basis_of, settled
from p2pgan.plan.validation import check_scorer
from p2pgan.text.notes import Say, unheard


def prepare(
    config: RunConfig,
    data_dir: Path,
    say: Say = unheard,
    *,
    is_coordinator: bool = False,
    clock: Clock | None = None,
    _training: int | None = None,
) -> LoadedPlan:
    """Checks a configuration, loads its images, and returns the run ready to train.

    Args:
        config: the configuration, whose unset fields are filled in here. The result never contains
            the path of a node's own images.
        data_dir: the folder of the data sets.
        say: receives notes about a node's own images, to show only to their owner.
        is_coordinator: whether this process is a coordinator, which needs no images.
        clock: how the nodes will be run, such as `lockstep`; `None` if nothing will be trained.
        _training: how many nodes this process trains, for which a GPU must have room. By default
            it is one under `torchrun`, and else all.
    Raises:
        ConfigError, OverlayError, DataError: if the configuration cannot be run.
    """
    if _training != 0:
        model_kind(config.model).check_trainable()
    basis = basis_of(config, data_dir, say, is_coordinator=is_coordinator, clock=clock)
    return _tried(basis, say, _training)


def prepare_results(
    config: RunConfig, data_dir: Path, stored: Sequence[Split], say: Say = unheard
) -> LoadedPlan:
    """Loads a stored run's images like `prepare`, held out as its `stored` splits say.

    The result serves for scores, audits and pictures, and trains nothing.
    """
    return _tried(basis_of(config, data_dir, say, stored=stored), say, 0, is_stored=True)


def _tried(basis: Basis, say: Say, training: int | None, *, is_stored: bool = False) -> LoadedPlan:
    """Places a run on its device, and tries a user's model and the room for `training` nodes."""
    plan, clock = settled(basis), basis.clock
    plan = replace(plan, placement=placement_of(plan.config))
    if code := task_trial.code_facts(plan, clock, say, is_stored=is_stored):
        plan = settled(basis._replace(code=code), plan.placement)
    config, pair, shards = plan.config, plan.model, plan.shards
    if training is None:
        training = 1 if clock == "torchrun" else len(shards)
    if training and shards and is_tried_for_room(config, plan.device):
        plan = device_check.with_room(plan, training)
    if plan.scoring.can_score and pair.objective is None:
        check_scorer(plan.config.scorer, plan.dataset)
    _tell_of_sharing(plan, say, is_alone=config.dataset == OWN)
    return plan


def prepare_all(
    config: RunConfig,
    data_dir: Path,
    say: Say = unheard,
    clock: Clock | None = None,
    given: Collection[str] = (),
) -> LoadedPlan:
    """Builds the plan like `prepare`, for a run with all nodes on this machine.

    `virtual.preset` leaves the keys in `given` as they are.

    Raises:
        ConfigError: also for `data` with several nodes, which would all train on the same images.
    """
    model_kind(config.model).check_trainable()
    plan = _tried(basis_of(config, data_dir, say, clock=clock)._replace(given=given), say, None)
    if config.data is not None and len(plan.nodes) > 1:
        raise ConfigError(
            message=f"`data` holds one node's images, but there are {len(plan.nodes)} nodes",
            at="data",
            hint="to split one folder among all nodes, use `--dataset folder:PATH` instead",
        )
    return plan


def _tell_of_sharing(plan: LoadedPlan, say: Say, *, is_alone: bool) -> None:
    """Tells the user if nodes cannot pool statistics of their test images for a common FID.

    That happens with too many nodes or too few test images. `is_alone` means that this process runs
    only one node.
    """
    is_shared = plan.config.score.shared and plan.model.objective is None
    is_shared = is_shared and not plan.scoring.has_all_sites
    if not plan.tests or not is_shared or len(plan.nodes) < 2:
        return
    features = plan.scoring.scorer.features
    if not plan.sums_bytes:
        most = sums.most_nodes(sums.bytes_of(features))
        say(f"with more than {most} nodes, each node is scored against its own images only")
        return
    for node in plan.nodes[: 1 if is_alone else None]:
        if not plan.gives_sums(node):
            who = "this node" if is_alone else f"`{node}`"
            say(
                f"{who} has {len(plan.tests[node])} test images, too few to share statistics "
                f"of them alone; `FID (all)` needs three sites, and about "
                f"{sums.images_min(features)} test images without those of the largest"
            )

"""`p2pgan score` and `personalise`: measure a run's generators, as saved or after fine-tuning."""

from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any

import typer

from p2pgan.cli.options import ForceOption, JsonOption, values_of
from p2pgan.cli.results import (
    CheckpointOption,
    EverybodyOption,
    ModelOption,
    NodeOption,
    RunArgument,
    open_run,
)
from p2pgan.config.training import SAMPLES_MAX
from p2pgan.errors import ConfigError
from p2pgan.plan.own_code.loading import admit
from p2pgan.text.escaping import printable

if TYPE_CHECKING:
    from p2pgan.results.saved import Run

QualityOption = Annotated[
    bool,
    typer.Option(
        "--quality",
        help="Also measure precision, recall, class coverage, distance to training images and "
        "the scorer's confidence. Uses 10,000 images unless the run or --samples sets a "
        "number.",
    ),
]
UtilityOption = Annotated[
    bool,
    typer.Option(
        "--utility",
        help="Train one classifier on real and one on as many generated images; test both on "
        "real ones. With masks, train segmenters and give their Dice.",
    ),
]
CopiesOption = Annotated[
    bool,
    typer.Option(
        "--copies",
        help="Count memorized images: those closer to a training image than held-out images are.",
    ),
]
PictureOption = Annotated[
    Path | None,
    typer.Option(
        metavar="FILE.png", help="Draw the closest pairs of `--copies`. It shows real images."
    ),
]
DataOption = Annotated[
    str | None,
    typer.Option(
        metavar="PATH",
        help="Images of your own to score against.  [default: the run's, or those of its nodes]",
    ),
]


def score(
    run: RunArgument,
    *,
    samples: Annotated[
        int | None,
        typer.Option(
            min=2, max=SAMPLES_MAX, help="Images per generator.  [default: as in the run]"
        ),
    ] = None,
    quality: QualityOption = False,
    utility: UtilityOption = False,
    copies: CopiesOption = False,
    picture: PictureOption = None,
    node: NodeOption = None,
    everybody: EverybodyOption = False,
    checkpoint: CheckpointOption = "last",
    data: DataOption = None,
    scorer: Annotated[
        str | None,
        typer.Option(
            metavar="NAME",
            help="See `p2pgan config score.scorer`.  [default: the run's]",
            autocompletion=values_of("score.scorer"),
        ),
    ] = None,
    device: Annotated[
        str | None,
        typer.Option(
            help="auto, cpu, mps, cuda or cuda:N.  [default: the run's, if this machine has it]",
            autocompletion=values_of("device"),
        ),
    ] = None,
    model: ModelOption = None,
    force: ForceOption = False,
    json: JsonOption = False,
) -> None:
    """Score a run's saved generators, and print one row per node.

    --utility and --copies instead evaluate one set of images, from the generators chosen with
    --node or --everybody. --samples is then the total number of images.

    Example: p2pgan score runs/demo --samples 10000 --quality
    """
    from p2pgan.cli.score_tables import print_document
    from p2pgan.results.generators import check_file, choose
    from p2pgan.results.run_evaluation import Evaluation, quality_document, scores_document

    copies = copies or picture is not None
    has_rows = quality or scorer is not None or not (utility or copies)
    if (node is not None or everybody) and not (utility or copies):
        raise ConfigError(
            message="this option only applies to `--utility` and `--copies`",
            at="--everybody" if everybody else "--node",
            hint="add `--utility` or `--copies`, or leave this option out to score every node",
        )
    if picture is not None:
        check_file(picture, ".png", "--picture", force=force)
    opened = open_run(run, model, checkpoint)
    if has_rows and (missing := opened.unsaved_nodes):
        opened.say(f"not scored, because they have no saved networks: {', '.join(missing)}")
    if device is not None:
        opened = opened.on_device(device)
    if scorer is not None:
        opened = opened.scored_by(scorer)
    document: dict[str, Any] = {"run": opened.directory.path.name, "checkpoint": checkpoint}
    whose = ""
    if utility or copies:
        evaluation = Evaluation(opened, choose(opened, node, everybody=everybody), samples, data)
        whose = evaluation.choice.text
        if utility:
            document["utility"] = evaluation.utility()
        if copies:
            document["copies"] = evaluation.copies(picture)
    if has_rows:
        document |= (quality_document if quality else scores_document)(opened, samples, data)
    print_document(document if json else _with_site_names(document, opened), whose, as_json=json)


def _with_site_names(document: dict[str, Any], run: Run) -> dict[str, Any]:
    """Returns the scores with each site's name beside its node id, such as `0 (north)`."""
    from p2pgan.views.site_names import site_names

    if "nodes" not in document:
        return document
    names = site_names(run.directory)
    rows = {
        printable(f"{node} ({names[node]})") if node in names else node: row
        for node, row in document["nodes"].items()
    }
    return document | {"nodes": rows}


def personalise(
    run: RunArgument,
    *,
    iterations: Annotated[int, typer.Option(min=1, help="K: iterations of each node.")],
    learning_rate: Annotated[
        float | None, typer.Option(help="Step size.  [default: the run's]")
    ] = None,
    data: Annotated[
        str | None,
        typer.Option(metavar="PATH", help="The node's own images.  [default: as in the run]"),
    ] = None,
    model: ModelOption = None,
    loss: Annotated[
        str | None,
        typer.Option(metavar="FILE.py:NAME", help="Your copy of the run's own `train.loss`."),
    ] = None,
    json: JsonOption = False,
) -> None:
    """Fine-tune each node on its own data, and score it before and after.

    The run's own checkpoints are not changed. The fine-tuned networks are saved separately,
    replacing any earlier ones, and other commands use them with `--checkpoint personal`.

    Example: p2pgan personalise runs/demo --iterations 100
    """
    from p2pgan.cli.score_tables import print_personal
    from p2pgan.paths import data_dir
    from p2pgan.results import personal

    admit("train.loss", loss)
    opened = open_run(run, model, "last")
    document = personal.personalise(opened, data_dir(), iterations, learning_rate, data)
    print_personal(document if json else _with_site_names(document, opened), as_json=json)

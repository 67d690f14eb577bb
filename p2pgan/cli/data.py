"""`p2pgan data`: lists and downloads data sets, and shows how they are read and partitioned."""

from collections.abc import Sequence
from dataclasses import asdict, replace
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from p2pgan.cli.command_set import command_set
from p2pgan.cli.options import (
    PARTITION_HELP,
    RUN_OPTIONS,
    ForceOption,
    JsonOption,
    SizeOption,
    images_path,
    values_of,
    with_sources,
)
from p2pgan.cli.terminal import print_json, say
from p2pgan.errors import DataError
from p2pgan.paths import check_free, data_dir
from p2pgan.request.sources import Sources
from p2pgan.text.escaping import printable

if TYPE_CHECKING:
    from p2pgan.config.run import RunConfig
    from p2pgan.data.benchmarks.download import DatasetState
    from p2pgan.data.datasets import Dataset
    from p2pgan.data.partition import ShardCounts
    from p2pgan.pixels import Indices

app = command_set("Check your images; list, download and partition data sets.")

Json = JsonOption


@app.command()
@with_sources(*RUN_OPTIONS.keys() - {"labels", "masks", "model"})
def check(
    sources: Sources,
    path: Annotated[
        Path,
        typer.Argument(metavar="PATH", parser=images_path, help="A folder, archive or array."),
    ],
    others: Annotated[
        list[Path] | None,
        typer.Argument(metavar="[PATH]...", parser=images_path, help="Those of further sites."),
    ] = None,
    *,
    size: SizeOption = None,
    out: Annotated[
        Path | None,
        typer.Option(help="Where to save the sample picture.  [default: contact-sheet.png]"),
    ] = None,
    as_json: Json = False,
    force: ForceOption = False,
) -> None:
    """Show your images as `train` would read them, with the plan, counts and warnings.

    Example: p2pgan data check ./scans --labels findings.csv
    """
    from p2pgan.images.checking import checked, report_lines
    from p2pgan.images.reading.tree import CONTACT_SHEET

    if out is not None:
        if out.suffix.lower() != ".png":
            raise DataError(expected="a file that ends in `.png`", got=f"`{out}`", at="--out")
        check_free(out, DataError, force=force)
    sources = replace(sources, options={**sources.options, "size": size})
    paths, sheet = [path, *(others or ())], out or Path(CONTACT_SHEET)
    report = checked(sources, paths, sheet, lambda line: say(printable(line)))
    if as_json:
        print_json(report)
    else:
        typer.echo("\n".join(map(printable, report_lines(report))))


@app.command("list")
def list_datasets(as_json: Json = False) -> None:
    """List the built-in data sets, verify their files and count images.

    Example: p2pgan data list
    """
    from p2pgan.data.benchmarks.download import verify
    from p2pgan.data.datasets import DATASETS

    folder = data_dir()
    states = [verify(name, folder) for name in DATASETS]
    if as_json:
        document = {"data_dir": str(folder), "datasets": [asdict(state) for state in states]}
        print_json(document)
    else:
        typer.echo(f"data directory: {folder}")
        typer.echo("\n".join(_state_line(state) for state in states))


@app.command()
def download(
    name: Annotated[
        str,
        typer.Argument(
            metavar="NAME", help="mnist or cifar10.", autocompletion=values_of("dataset")
        ),
    ],
) -> None:
    """Fetch and verify a data set from public mirrors.

    Example: p2pgan data download mnist
    """
    from p2pgan.data.benchmarks.download import download

    if paths := download(name, data_dir()):
        typer.echo("\n".join(str(path) for path in paths))
    else:
        typer.echo(f"`{name}` comes with the installation: nothing to download")


@app.command()
def example(
    name: Annotated[
        str,
        typer.Argument(
            metavar="[NAME]",
            help="digits, or a downloaded mnist or cifar10.",
            autocompletion=values_of("dataset"),
        ),
    ] = "digits",
    out: Annotated[Path, typer.Option(help="Where to make the three folders.")] = Path(),
    *,
    masks: Annotated[
        bool, typer.Option("--masks", help="Draw shapes with segmentation masks instead.")
    ] = False,
) -> None:
    """Make the example sites north, south and east from a built-in data set.

    Example: p2pgan data example
    """
    from p2pgan.data.datasets import DATASETS, load
    from p2pgan.images.example_sites import write_example_sites, write_mask_sites

    if name not in DATASETS:
        raise DataError(
            message=f"`{name}` is not a built-in data set",
            at="NAME",
            hint=f"choose one of {', '.join(DATASETS)}",
        )
    if masks and name != "digits":
        raise DataError(message=f"`{name}` has no masks", at="NAME, --masks", hint="leave out NAME")
    counts = write_mask_sites(out) if masks else write_example_sites(load(name, data_dir()), out)
    for folder, count in counts.items():
        typer.echo(printable(f"{folder}: {count} images"))


@app.command()
def partition(
    dataset: Annotated[
        str, typer.Option(help="The data set, as in a run.", autocompletion=values_of("dataset"))
    ] = "digits",
    spec: Annotated[
        str,
        typer.Option(
            "--partition",
            help=PARTITION_HELP,
            autocompletion=values_of("partition"),
        ),
    ] = "iid",
    nodes: Annotated[int, typer.Option("--nodes", "-n", min=1, help="Number of shards.")] = 10,
    seed: Annotated[int, typer.Option(help="The run's seed.")] = 0,
    batch_size: Annotated[
        int | None, typer.Option(min=1, help="Fail if a shard is smaller than this batch size.")
    ] = None,
    out: Annotated[
        Path | None, typer.Option(help="Also draw the shards: .png, .svg or .pdf.")
    ] = None,
    as_json: Json = False,
    force: ForceOption = False,
) -> None:
    """Show which images each node of a run would hold.

    Example: p2pgan data partition --dataset mnist --partition by-class --nodes 10
    """
    from p2pgan.config.run import RunConfig
    from p2pgan.data import partition as cuts
    from p2pgan.data.datasets import SITES, kind_of
    from p2pgan.data.shard_picture import check_suffix, draw_shards
    from p2pgan.seeds import EVERYONE, stream

    if out is not None:
        check_suffix(out)
        check_free(out, DataError, force=force)
    if kind_of(dataset) == SITES:
        names, data, shards = _of_sites(dataset)
    else:
        data = _shared(RunConfig(dataset=dataset, seed=seed, partition=spec))
        shards = cuts.partition(spec, data.labels, nodes, stream(seed, EVERYONE, "partition"))
        names = [str(node) for node in range(nodes)]
    described = cuts.describe(shards, data.labels, data.classes, names)
    if batch_size is not None:
        cuts.check_shards(shards, batch_size, [shard.node for shard in described])
    if out is not None:
        draw_shards(described, f"{dataset}, {spec}, seed {seed}", out)
    if as_json:
        document = {
            "dataset": dataset,
            "partition": spec,
            "seed": seed,
            "nodes": [asdict(shard) for shard in described],
        }
        print_json(document)
    else:
        typer.echo("\n".join(_shard_lines(described, data.classes)))
        if out is not None:
            typer.echo(f"picture: {out}")


def _shared(config: RunConfig) -> Dataset:
    """Loads the one data set that a run splits among its nodes."""
    from p2pgan.data.datasets import DATASETS, load

    if config.dataset not in DATASETS:
        from p2pgan.plan.images import shared_images  # it imports PyTorch

        return shared_images(config, (1, 32, 32), data_dir(), say).dataset
    data = load(config.dataset, data_dir())
    if data.note:
        say(f"data: {data.note}")
    return data


def _of_sites(dataset: str) -> tuple[list[str], Dataset, list[Indices]]:
    """Loads a `sites:PATH` data set, which has one subfolder of images per node.

    Returns the node names, the combined data set, and the indices of each node's training images.
    """
    from p2pgan.config.run import RunConfig
    from p2pgan.images.loading import own_images

    images = own_images(RunConfig(dataset=dataset), (1, 8, 8), say)
    shards = [training for training, _ in images.sites.values()]
    return list(images.sites), images.dataset, shards


def _state_line(state: DatasetState) -> str:
    shape = " x ".join(str(size) for size in state.image_shape)
    images = f"{state.train_images:,} + {state.test_images:,} of {shape}" if shape else ""
    return f"{state.name:<8}  {state.state:<8}  {images:<28}  {state.note}".rstrip()


def _shard_lines(shards: Sequence[ShardCounts], classes: int) -> list[str]:
    """Returns the lines of a table with each node's number of images, in total and per class."""
    width = max(5, *(len(str(shard.size)) for shard in shards))
    header = [f"{'node':<8}", f"{'images':>7}", *(f"{label:>{width}}" for label in range(classes))]
    rows = [
        [f"{shard.node:<8}", f"{shard.size:>7}", *(f"{count:>{width}}" for count in shard.counts)]
        for shard in shards
    ]
    return [" ".join(cells) for cells in (header, *rows)]

"""Prints the summary at the end of a run."""

from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, Final

import typer
from msgspec.structs import replace
from rich.console import Console
from rich.table import Table
from rich.text import Text

from p2pgan.cli._figures import NEED_CLASSES as NEED_CLASSES
from p2pgan.cli._figures import fid_form, interval_text, print_table, trust_lines
from p2pgan.cli._figures import fixed_text as fixed_text
from p2pgan.cli._figures import says as says
from p2pgan.cli._score_tables import print_document as print_document
from p2pgan.cli._score_tables import print_personal as print_personal
from p2pgan.cli.terminal import print_json
from p2pgan.config._metrics import main_metric, shown_metrics
from p2pgan.config._model_kind import model_kind
from p2pgan.config._sites import dataset_text, names_by_node
from p2pgan.config._uncertainty import FEW_TESTS, TESTS_MIN
from p2pgan.config.run import RunConfig
from p2pgan.config.scorers import (
    DINO,
    OF_SINGLE,
    RANDOM,
    RESNET,
    SCORERS,
    metrics_of,
    networks_of,
    samples_of,
)
from p2pgan.inspect._named import site_names
from p2pgan.inspect.algorithms import traits_of
from p2pgan.inspect.terminal.tables import least_share_text, quality_head
from p2pgan.library.progress import KEPT as KEPT
from p2pgan.library.progress import STOPPING as STOPPING
from p2pgan.library.progress import RoundBar as RoundBar
from p2pgan.library.progress import print_line, split_line
from p2pgan.library.progress import round_progress as round_progress
from p2pgan.mixing.algorithms import algorithm
from p2pgan.record._comparable import summary_lacks_tests
from p2pgan.record.rundir import RunDirectory
from p2pgan.record.verdict import RunVerdict
from p2pgan.run.compatibility import conflicts
from p2pgan.run.plan import DISTANCE
from p2pgan.run.results.saved import Run
from p2pgan.run.resume import stored_config
from p2pgan.text.wording import bytes_text, count_text, duration_text, names_text, printable

QUALITY_TITLES = {
    "fid": "FID (lower is better)",
    "ms": "MS (higher is better)",
    "precision": "precision",
    "recall": "recall",
    "classes": "classes seen",
    "class_kl": "class KL (lower is better)",
    "nearest": "nearest training image",
}
"""The display name of each quality metric."""

_MORE_TESTS: Final = "mark more images for tests, or raise `site.test_share` if none are marked"

_LISTED_NODES: Final = 16
"""The most nodes whose iterations are listed one by one."""

APART: Final = 0.6
"""Nodes count as very different if the FID of their pooled images, divided by their mean FID, is
below this. The ratio is 0.5 for averaging with one class per node, and above 0.9 for i.i.d."""
FOR_UNEVEN: Final = ("gossip-swap", "gossip-samples")
"""Algorithms without a coordinator that let nodes learn data outside their own shards."""


def print_results(
    directory: RunDirectory, summary: Mapping[str, Any], *, as_json: bool, with_pictures: bool
) -> None:
    """Prints a run's summary as text or JSON, after saving figures if `with_pictures` is set."""
    drawn = Run.open(directory.path).draw_pictures() if with_pictures else []
    if as_json:
        print_json(summary)
        return
    console = Console()
    for line in (*_settings_lines(summary), *_iterations_lines(summary, directory)):
        print_line(console, line)
    console.print()
    lacks_tests = summary_lacks_tests(summary)
    if lacks_tests:
        for line in (f"no scores: {FEW_TESTS}; {_MORE_TESTS}", *_unheld_lines(summary)):
            print_line(console, line)
    elif summary["scores"]:
        console.print(_scores_table(summary))
        for line in (
            *_margin_lines(summary),
            *_together_lines(summary["together"], summary["scorer"]),
            *_apart_lines(summary, directory),
            *_unheld_lines(summary),
            *_hostile_lines(summary),
            *_scorer_lines(summary),
            *_final_lines(summary),
            *_best_lines(summary),
            *_verdict_lines(summary),
        ):
            print_line(console, line)
    else:
        print_line(console, "not scored: the run ended before the first scores were due")
    if summary.get("sites") and not lacks_tests:
        _print_sites(summary["sites"])
    for line in summary.get("warnings", ()):
        print_line(console, f"warning: {line}")
    if summary["quality"] and not lacks_tests:
        _print_quality(console, summary["quality"], summary["scorer"])
    for line in _privacy_lines(summary):
        print_line(console, line)
    console.print()
    for line in (
        *_cost_lines(summary),
        *_virtual_lines(summary),
        "",
        *(str(_shown(p)) for p in (*drawn, directory.summary)),
    ):
        print_line(console, line)


def _settings_lines(summary: Mapping[str, Any]) -> list[str]:
    nodes, rounds = count_text(summary["nodes"], "node"), count_text(summary["rounds"], "round")
    dataset = dataset_text(summary["dataset"])
    setting = (
        f"{summary['algorithm']} on {dataset} ({summary['partition']}), "
        f"{nodes}, overlay {summary['overlay']}, seed {summary['seed']}"
    )
    least = summary.get("least_iterations", summary["iterations"])
    if minutes := summary.get("minutes"):
        run_s = min(60 * minutes, (summary.get("virtual") or {}).get("duration_s", 60 * minutes))
        planned = "planned " if summary["interrupted"] else ""
        rounds = f"a {planned}run of {duration_text(run_s)}"  # its peers skip round numbers
    elif summary["rounds"] != 1:
        rounds += f" of {summary['exchange_every']}"
    length = (
        f"{count_text(summary['iterations'], 'iteration')} in {rounds}"
        f"{f'; the slowest has made {least:,}' if least < summary['iterations'] else ''}"
        f"{', interrupted' if summary['interrupted'] else ''}"
    )
    note = summary.get("data_note", "")
    return [setting, length, *([f"data: {note}"] if note else [])]


def _iterations_lines(summary: Mapping[str, Any], directory: RunDirectory) -> list[str]:
    """Returns a line on how many iterations each node has made, if they differ."""
    made = summary.get("node_iterations", {})
    counts = sorted(made.values())
    if len({*counts}) < 2:
        return []
    if len(made) > _LISTED_NODES:
        middle = counts[len(counts) // 2]
        return [f"iterations by node: {counts[0]:,} to {counts[-1]:,}, with a median of {middle:,}"]
    names = site_names(directory)
    each = ", ".join(f"`{names.get(node, node)}` {count:,}" for node, count in made.items())
    return [f"iterations by node: {each}"]


def _margin_lines(summary: Mapping[str, Any]) -> list[str]:
    """Returns a line with the 95 % interval of each final FID, if the scores have one."""
    if not (unsure := summary.get("uncertainty")):
        return []
    scores, lines = summary["scores"], [f"FID on own test images: {FEW_TESTS}"]
    if unsure["margin"] is not None:
        sources = f"± {unsure['of_tests']:.2f} from the test images"
        sources += f", ± {unsure['of_samples']:.2f} from the samples"
        lines = [f"{interval_text(scores['fid']['mean'], unsure['margin'])}: {sources}"]
    if unsure["margin_all"] is not None and "fid_all" in scores:
        interval = interval_text(scores["fid_all"]["mean"], unsure["margin_all"])
        lines.append(f"{interval}, on the test images of all nodes")
    return lines


def _print_sites(sites: Sequence[Mapping[str, Any]]) -> None:
    heads = {
        "due": "of the images",
        "share": "of the samples",
        "coverage": "covered",
        "real_coverage": "covered by real images",
    }
    typer.echo()
    small = [row for row in sites if row.get("tests", TESTS_MIN) < TESTS_MIN]
    if small:  # a sample counts for the site of its nearest test image, which is rarely theirs
        del heads["share"]
    rows = [
        [printable(row["name"]), *(f"{row[key]:.0%}" for key in heads)]
        for row in sites
        if row not in small
    ]
    if rows:
        print_table(["site", *heads.values()], rows)
    if small:
        names = names_text([row["name"] for row in small]) if rows else "any site"
        typer.echo(
            f"too few test images to say how well the generator covers {names}; {_MORE_TESTS}"
        )


def _print_quality(console: Console, quality: Mapping[str, Any], scorer: str) -> None:
    console.print()
    print_line(console, quality_head(quality))
    console.print()
    titles = {name: title for name, title in QUALITY_TITLES.items() if says(name, scorer)}
    console.print(_spread_table(titles, quality, quality["real"], "{:.3f}"))
    shares = [least_share_text(quality)] if says("classes", scorer) else []
    for line in (
        *trust_lines(quality),
        *shares,
        *_together_lines(quality.get("together"), scorer),
    ):
        print_line(console, line)


def _scores_table(summary: Mapping[str, Any]) -> Table:
    scorer, own_metrics = summary["scorer"], summary.get("metrics", {})
    titles = {key: one.label for key, one in shown_metrics(scorer, own_metrics).items()}
    if "fid_all" in summary["scores"]:
        own = {"fid": "FID, own test images", "fid_all": "FID, those of all nodes"}
        titles = own | titles | own
    if scorer == DISTANCE:
        titles = {"fid": "distance from the mean of all optima"}
    real = summary["real"] if samples_of(scorer) == "samples" else None
    table = _spread_table(titles, summary["scores"], real, fid_form(scorer))
    for name, row in own_metrics.items():
        if scorer not in OF_SINGLE or name != main_metric(own_metrics):
            figures = (fixed_text(row[key], "{:#.3g}") for key in ("mean", "std", "min", "max"))
            table.add_row(Text(printable(name)), *figures)
    return table


def _together_lines(together: Mapping[str, Any] | None, scorer: str) -> list[str]:
    """Returns a line with scores of an equal mix of all nodes' generated images, if measured."""
    if together is None:
        return []
    figures = [
        f"{one.title} {fixed_text(together[key], fid_form(scorer))}"
        for key, one in metrics_of(scorer).items()
    ]
    return [f"images of all nodes together: {', '.join(figures)}"]


def _best_lines(summary: Mapping[str, Any]) -> list[str]:
    """Returns a line with the score and path of the run's best networks, if there are any.

    Scores are not private, so a private run does not recommend the networks that they choose. Nor
    are networks named whose score lies within the uncertainty of the final one.
    """
    if not (best := summary.get("best")) or summary["privacy"] is not None:
        return []
    if not best.get("is_better", True):
        return []
    iterations = count_text(best["iterations"], "iteration")
    main = shown_metrics(summary["scorer"], summary.get("metrics"))["fid"]
    score = f"{main.title} {fid_form(summary['scorer']).format(best['fid'])}"
    return [f"best networks: {score} after {iterations}, in {best['path']}"]


def _verdict_lines(summary: Mapping[str, Any]) -> list[str]:
    """Returns a line that says how well the run trained, or no line if the summary does not say."""
    verdict = summary.get("verdict")
    return (
        [f"verdict: {RunVerdict(**verdict)}"] if verdict and verdict["trend"] != "unknown" else []
    )


def _apart_lines(summary: Mapping[str, Any], directory: RunDirectory) -> list[str]:
    """Returns a line of advice if each node's generator has learned little beyond its own data."""
    if summary.get("consensus", {}).get("g") == 0:
        return []
    # The pooled images are scored on all test images, and fewer of those give a higher FID.
    suffix = "_all" if "fid_all" in summary["scores"] else ""
    together = (summary["together"] or {}).get("fid")
    each = summary["scores"][f"fid{suffix}"]["mean"]
    margin = summary.get("uncertainty", {}).get(f"margin{suffix}") or 0.0
    is_apart = None not in (together, each) and together < min(APART * each, each - margin)
    if not is_apart or not summary["traffic"]["messages"] or summary["algorithm"] in FOR_UNEVEN:
        return []
    if summary["algorithm"] == "gossip-sites" or summary.get("verdict", {}).get("remedy"):
        return []
    config = stored_config(directory) if directory.run_toml.is_file() else RunConfig()
    names = " or ".join(
        f"`--set algorithm={name}`"
        for name in FOR_UNEVEN
        if not conflicts(replace(config, algorithm=name), None, algorithm(name))
    )
    advice = names and f"; for shards that differ, try {names} in a new run"
    return [f"nodes have learned little from each other{advice}"]


def _unheld_lines(summary: Mapping[str, Any]) -> list[str]:
    """Returns a line naming the data set's classes of which no node has training images, if any."""
    names = printable(", ".join(map(str, summary.get("unheld_names") or summary["unheld"])))
    return [f"no node has images of these classes, which real data has: {names}"] if names else []


def _name_of(node: str, summary: Mapping[str, Any]) -> str:
    """Returns the name of a node's site, or else its id."""
    numbered = [*map(str, range(summary["nodes"]))]
    return printable(names_by_node(summary["dataset"], numbered).get(node, node))


def _hostile_lines(summary: Mapping[str, Any]) -> list[str]:
    """Returns a line naming the attackers, which the scores leave out."""
    hostile = summary["hostile"]
    names = ", ".join(f"`{_name_of(node, summary)}`" for node in hostile)
    return [f"scores cover honest nodes only; hostile: {names}"] if hostile else []


def _scorer_lines(summary: Mapping[str, Any]) -> list[str]:
    """Returns a line naming the network used for scoring, with a caveat for generic ones."""
    name = summary["scorer"]
    if name not in SCORERS:
        return []
    notes = {
        RANDOM: ", an untrained network: FID shows large differences only; "
        f"a new run with `--set score.scorer={DINO}` sees more",
        DINO: ", a pretrained network that the discriminators do not use",
        RESNET: ", a network trained on photographs",
    }
    return [f"scored by `{name}`{notes.get(name, '')}"]


def _spread_table(
    titles: Mapping[str, str], spreads: Mapping[str, Any], real: Mapping[str, Any] | None, form: str
) -> Table:
    """Returns a table of each metric's mean, deviation, minimum and maximum over the nodes.

    `titles` maps the metrics to row labels, and `form` is the format string for numbers. If `real`
    is given, a last column shows the scores of real images.
    """
    table = Table(box=None, pad_edge=False)
    for name in ("", "mean", "std", "min", "max", *([] if real is None else ["real data"])):
        table.add_column(name, justify="right" if name else "left")
    for key, title in titles.items():
        row = spreads[key]
        figures = [row["mean"], row["std"], row["min"], row["max"]]
        if real is not None:
            figures.append(real.get(key))
        table.add_row(Text(title), *(fixed_text(figure, form) for figure in figures))
    return table


def _privacy_lines(summary: Mapping[str, Any]) -> list[str]:
    """Returns a line with the differential-privacy budget (ε, δ) spent, if the run used one."""
    privacy = summary["privacy"]
    if privacy is None:
        return []
    how = f"noise {privacy['noise']:.3g}, clip {privacy['clip']:g}"
    how = "statistics released once" if model_kind(summary.get("model")).traits.is_private else how
    record = summary.get("guarantee") or {"unit": "image", **privacy}
    bound, spent = (fixed_text(one["epsilon"], "{:.3g}") for one in (record, privacy))
    if spent != bound:
        how = f"{spent} spent; {how}"
    figures = f"ε {bound} at δ {record['delta']:g}"
    return [f"differential privacy of every {record['unit']}: {figures} ({how})"]


def _final_lines(summary: Mapping[str, Any]) -> list[str]:
    """Returns lines on the phase after training that gives all nodes the same networks (`--final`).

    They include the scores from before that phase. A run without it gets no lines.
    """
    final = summary["final"]
    if final is None or (final["step"] == "average" and _is_of_sites(summary)):
        return []
    rounds = f"`{final['step']}` took {count_text(final['rounds'], 'round')}"
    shown = shown_metrics(summary["scorer"], summary.get("metrics"))
    titles, form = {key: one.title for key, one in shown.items()}, fid_form(summary["scorer"])
    means = ", ".join(
        f"{titles.get(key, key.upper())} {fixed_text(row['mean'], form)}, "
        f"std {fixed_text(row['std'], form)}"
        for key, row in final["before"]["scores"].items()
        if says(key, summary["scorer"])
    )
    before = f"before it: {means}"
    if not (final["rounds"] or final.get("apart")):
        return [f"{rounds}: the nodes were equal already"]
    if final["agreed"] is None:
        return [rounds, before]
    of = f"{final['agreed']} of {count_text(summary['nodes'], 'node')}"
    held = f"{of} hold the pair that node {_name_of(final['origin'], summary)} has trained"
    return [f"{rounds}; {held}", before]


def _is_of_sites(summary: Mapping[str, Any]) -> bool:
    """Whether a run trains on the folders of sites, and so is no experiment on mixing."""
    return str(summary["dataset"]).startswith("sites:")


def _cost_lines(summary: Mapping[str, Any]) -> list[str]:
    traffic, speed, consensus = (summary[key] for key in ("traffic", "speed", "consensus"))
    if _is_of_sites(summary):
        length = f"the run took {duration_text(speed['wall_s'])}"
        if not traffic["bytes_total"]:
            return [length]
        sent = f"{length}, and each site sent about {bytes_text(traffic['bytes_per_node'])}"
        if traits_of(summary["algorithm"]).has_coordinator:
            return [f"{sent}, with its share of what the coordinator sent"]
        return [sent]
    networks = networks_of(summary["scorer"])
    distances = ", ".join(
        f"{net.upper()} {consensus[net]:.2f}" if len(networks) > 1 else f"{consensus[net]:.2f}"
        for net in networks
        if consensus[net] is not None
    )
    sent = (
        f"{count_text(traffic['messages'], 'vector')} sent, "
        f"{bytes_text(traffic['bytes_total'])} in all; "
        f"consensus distance {distances or 'not measured'}"
    )
    rate = speed["node_iterations_per_s"]
    took = f"{speed['wall_s']:.1f} s, {rate:.{0 if rate >= 10 else 2}f} node-iterations/s"
    return [sent, took, *([split_line(speed)] if "train_s" in speed else [])]


def _virtual_lines(summary: Mapping[str, Any]) -> list[str]:
    """Returns lines on the simulated time and faults of a run with `--clock virtual`; else none."""
    virtual = summary.get("virtual")
    if virtual is None:
        return []
    faults = ", ".join(f"{count} {kind}" for kind, count in virtual["faults"].items())
    length = (
        f"virtual time {virtual['duration_s']:,.1f} s, {count_text(virtual['events'], 'event')}, "
        f"{count_text(virtual['trainings'], 'training')} "
        f"in {virtual['batched_calls']:,} batched calls"
    )
    trouble = (
        f"outages: {faults or 'none'}; {count_text(virtual['messages_lost'], 'message')} lost; "
        f"{count_text(virtual['survivors'], 'node')} ended normally"
    )
    return [length, trouble]


def _shown(path: Path) -> Path:
    return path.relative_to(Path.cwd()) if path.is_relative_to(Path.cwd()) else path

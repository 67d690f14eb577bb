"""A node that is killed at any step of its first writes goes on with `--resume`."""

import itertools
import json
from pathlib import Path

import pytest

from p2pgan import files
from p2pgan.daemon.process import run_node
from p2pgan.daemon.start.node_options import NodeOptions
from p2pgan.daemon.start.node_plan import plan_node
from p2pgan.request.sources import Sources
from p2pgan.types import Role

SETTINGS = ["iterations=2", "score.samples=8", "score.times=1", "score.scorer=random"]


class Killed(BaseException):
    """Passes all handlers of errors."""


def start(out, *, resume):
    sources = Sources({"overlay": "one.json", "algorithm": "standalone"}, None, SETTINGS)
    options = NodeOptions("a", Role.auto, "tcp://127.0.0.1:*", None, None, out, resume, None, False)
    plan, experiment = plan_node(sources, options, None, lambda line: None)
    return run_node(plan, lambda line: None, experiment)


@pytest.mark.slow
@pytest.mark.parametrize("out", [None, Path("run")])
@pytest.mark.parametrize("point", ["begun", "renamed"])
def test_a_node_resumes_after_a_kill_in_any_write_before_it_trains(
    tmp_path, monkeypatch, out, point
):
    write = files._write_atomic
    for number in itertools.count():
        (tmp_path / str(number)).mkdir()
        monkeypatch.chdir(tmp_path / str(number))
        Path("one.json").write_text(json.dumps({"nodes": [{"id": "a"}], "edges": []}))
        paths = []

        def killed(path, data, error, previous, _, paths=paths, number=number):
            def reached(here):
                if (here, len(paths)) == (point, number + 1):
                    raise Killed

            paths.append(path)
            write(path, data, error, previous, reached)

        monkeypatch.setattr(files, "_write_atomic", killed)
        with pytest.raises(Killed):
            start(out, resume=False)
        monkeypatch.setattr(files, "_write_atomic", write)
        assert start(out, resume=True) == 0, paths[-1]
        assert len([*Path().rglob("run.toml")]) == 1
        if paths[-1].name == "local.json":
            break

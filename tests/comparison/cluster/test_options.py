"""What may be asked of a cluster."""

import pytest

from p2pgan.comparison.cluster.options import Cluster, cluster_from
from p2pgan.errors import ConfigError


def test_options_are_spelled_as_sbatch_does():
    found = cluster_from("slurm", 2, {"mem_per_cpu": "1G", "--gpus": 1, "exclusive": True})
    assert found == Cluster("slurm", 2, {"mem-per-cpu": "1G", "gpus": "1", "exclusive": ""})
    assert found.asks_for_gpus
    assert not cluster_from("slurm", None, {"gpus": 0}).asks_for_gpus
    assert cluster_from(None, None, {}) is None


@pytest.mark.parametrize(
    ("given", "said"),
    [
        (("dask", None, None), "an engine"),
        ((None, 2, None), "--cluster.* - at --jobs"),
        (("slurm", 0, None), "at least 1"),
        (("slurm", True, None), "at least 1"),
        (("local", None, {"time": 5}), "`--cluster slurm` - at --sbatch"),
        (("slurm", None, ["time=5"]), "a dictionary of options"),
        (("slurm", None, {"time": "4h"}), "H:MM:SS"),
        (("slurm", None, {"time": 1.5}), "a number, or one line"),
        (("slurm", None, {"partition": ""}), "got nothing"),
        (("slurm", None, {"comment": "a\nb"}), "one line"),
        (("slurm", None, {"p": "gpu"}), "a long option"),
        (("slurm", None, {"cpus": 4}), "engine.threads"),
        (("slurm", None, {"out": "x"}), "`output`"),
        (("slurm", None, {"mem": "1G", "--mem": "2G"}), "twice"),
    ],
)
def test_what_cannot_work_is_refused(given, said):
    with pytest.raises(ConfigError, match=said):
        cluster_from(*given)

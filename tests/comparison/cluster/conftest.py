"""Slurm's commands as scripts over a folder, and a test in the place of its scheduler."""

import os
import subprocess
from pathlib import Path

import pytest
import torch

from p2pgan.comparison.cluster import job, spread

SCRIPTS = {
    "sbatch": 'echo "$1" >> submitted; echo "Submitted batch job $((6 + $(wc -l < submitted)))"',
    "squeue": "cat queue",
    "sacct": "cat accounts",
    "scancel": 'echo "$@" >> cancelled; sed "s/|.*/|CANCELLED/" queue > next; mv next queue',
    "scontrol": 'echo "$@" >> controlled',
    "srun": "exit 1",
}
"""A file `NAME.error` makes a command fail with its text. The first job has the id 7."""


class StandIn:
    def __init__(self, folder):
        self.folder = folder
        self.steps = []
        """What happens in each pause of a comparison; one that pauses more often fails."""
        folder.mkdir()
        for name in ("submitted", "queue", "accounts", "cancelled", "controlled"):
            (folder / name).touch()
        for name, line in SCRIPTS.items():
            failing = f"if [ -e {name}.error ]; then cat {name}.error >&2; exit 1; fi"
            (folder / name).write_text(f'#!/bin/sh\ncd "{folder}"\n{failing}\n{line}\n')
            (folder / name).chmod(0o755)

    def lines(self, name):
        return (self.folder / name).read_text().splitlines()

    def write(self, name, *lines):
        (self.folder / name).write_text("".join(f"{line}\n" for line in lines))

    @property
    def script(self):
        return Path(self.lines("submitted")[-1])

    def train(self, index, submission=-1):
        """Carries out an order in this process."""
        folder, threads = Path(self.lines("submitted")[submission]).parent, torch.get_num_threads()
        try:
            return job.main(str(folder / f"{index}.order"))
        finally:
            torch.set_num_threads(threads)

    def run_script(self):
        """Runs job 7 as Slurm would, but elsewhere and without our environment."""
        variables = {"SLURM_JOB_ID": "7", "PATH": os.environ["PATH"]}
        with (self.script.parent / "7_0_log.out").open("w") as log:
            done = subprocess.run(
                ["bash", self.script], cwd="/", env=variables, stdout=log, stderr=log, check=False
            )
        self.write("queue", "7|FAILED" if done.returncode else "7|COMPLETED")


@pytest.fixture
def slurm(tmp_path, monkeypatch):
    made = StandIn(tmp_path / "slurm")
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PATH", f"{made.folder}{os.pathsep}{os.environ['PATH']}")
    monkeypatch.setattr(spread, "pause", lambda *_: made.steps.pop(0)())
    monkeypatch.setattr("p2pgan.comparison.pictures.draw", lambda *_: [])
    return made

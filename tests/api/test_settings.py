"""The types of the arguments follow the configuration, and hold a user's script to it."""

import inspect
import subprocess
import sys
from typing import is_typeddict

import pytest

import p2pgan
from p2pgan.config.toml import keys
from tools import make_settings

SCRIPT = """
import numpy as np
import torch
from torch import nn
from torch.utils.data import TensorDataset

import p2pgan

x, G, D = torch.rand(9, 8, 8), nn.Linear(4, 64), nn.Linear(64, 1)
common: p2pgan.Settings = {"iterations": 5, "train": {"ema": 0.99}}
run: p2pgan.Run = p2pgan.simulate(nodes=2, data=[x, TensorDataset(x)], model=(G, D), **common)
p2pgan.simulate(data=(np.zeros(3), [1, 2]), model=lambda: p2pgan.Model(G, D), classes=["a"])
images: torch.Tensor = p2pgan.open("runs/five").sample(4)
run.plot().savefig("a.png")
p2pgan.compare(algorithms=["gossip", p2pgan.Algorithm()], seeds=3, vary={"train.ema": [0, 0.9]})
try:
    with p2pgan.Node("a", data=x, keys=run.path, daemon={"threads": 2}) as node:
        module: nn.Module = node.wait().generator()
except p2pgan.ConfigError as error:
    print(error.hint)

# Strict mode fails where an ignored error does not come.
p2pgan.simulate(iteration=3)  # type: ignore[call-arg]
p2pgan.simulate(train={"emma": 0.9})  # type: ignore[typeddict-unknown-key]
p2pgan.simulate(final="best")  # type: ignore[arg-type]
p2pgan.simulat()  # type: ignore[attr-defined]
"""


UNUSED = """
    torch._dynamo torch._inductor torch._export torch._functorch torch._higher_order_ops torch._refs
    torch._decomp torch._prims torch._subclasses torch._meta_registrations torch.ao torch.export
    torch.distributed torch.distributions torch.fx torch.jit torch.onnx torch.testing torch.optim
    torch.profiler torch.cuda torchgen sympy mpmath rich zmq PIL IPython pandas pyarrow onnx jinja2
    huggingface_hub pydicom wandb mlflow pydantic pytest setuptools Crypto
""".split()  # noqa: SIM905
"""No type of the public interface comes from these, and they are most of mypy's work."""

MYPY = f"""
[mypy]
strict = True
disallow_any_unimported = True
follow_imports = silent
cache_dir = .mypy_cache/script
[mypy-{",".join(f"{name}.*" for name in UNUSED)}]
follow_imports = skip
follow_imports_for_stubs = True
[mypy-p2pgan.*]
ignore_errors = True
"""


@pytest.mark.always
def test_the_file_is_up_to_date():
    is_current = make_settings.TARGET.read_text("utf-8") == make_settings.module_text()
    assert is_current, "run `python tools/make_settings.py`"


def test_every_key_is_an_argument():
    typed = set(inspect.signature(p2pgan.simulate).parameters)
    assert {"iterations", "train"} <= typed
    for name, kind in p2pgan.Settings.__annotations__.items():
        typed |= {f"{name}.{key}" for key in kind.__annotations__} if is_typeddict(kind) else {name}
    assert typed >= set(keys())


@pytest.mark.slow
def test_a_users_script_passes_strict_mypy(tmp_path):
    (script := tmp_path / "script.py").write_text(SCRIPT)
    (config := tmp_path / "mypy.ini").write_text(MYPY)
    command = [sys.executable, "-m", "mypy", "--config-file", config, script]
    done = subprocess.run(command, cwd=make_settings.PACKAGE.parent, capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr


def test_every_public_function_and_method_has_a_signature():
    public = [getattr(p2pgan, name) for name in p2pgan.__all__]
    members = [one for kind in filter(inspect.isclass, public) for one in vars(kind).values()]
    signatures = [*map(inspect.signature, filter(inspect.isfunction, public + members))]
    assert inspect.signature(p2pgan.Run.plot) in signatures

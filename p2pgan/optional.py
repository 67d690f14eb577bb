"""Loads optional features on demand: `optional.robust` is `p2pgan.mixing.robust`.

The core reaches them only through this module, so it can be read and imported without them.
`optional.pyi` is the table of names, for this module and for type checkers alike. It holds modules
of this package only, so no setting can load foreign code through it.
"""

import importlib
import re
from pathlib import Path
from types import ModuleType

_TEXT = Path(__file__).with_suffix(".pyi").read_text(encoding="utf-8")
MODULES = {
    name: f"{package}.{module}"
    for package, module, name in re.findall(r"(?m)^from (\S+) import (\w+) as (\w+)", _TEXT)
}


def __getattr__(name: str) -> ModuleType:
    if name not in MODULES:
        raise AttributeError(f"p2pgan has no optional feature `{name}`")
    module = globals()[name] = importlib.import_module(MODULES[name])
    return module

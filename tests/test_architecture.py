"""The layers of the package and what each part must not touch, read from the source itself.

Imports count wherever they stand: at the head of a module or inside a function. A failing rule
lists its offenders as `file:line: what is wrong`, and every rule is shown to catch a breach.
"""

import ast
import graphlib
import re
from dataclasses import dataclass
from functools import cache, cached_property
from pathlib import Path

import pytest

from p2pgan import image_product

ROOT = Path(__file__).parents[1]
PACKAGE = "p2pgan"

GROUND = {
    *("__init__", "paper"),
    *("errors", "types", "seeds", "pixels", "files", "text", "user_code", "devices"),
    *("temporary", "paths", "system"),
}
PURE = {"protocol", "overlay", "data", "compression"}
"""They know nothing but the ground; siblings never import each other."""
COMPUTED = {"gan", "mixing"}
FORMATS = GROUND | {"config", "record", "overlay", "data", "gan"}
RUN = FORMATS | PURE | COMPUTED | {"guarantee", "views", "plan", "results"}
COMMANDS = RUN | {"node", "sim", "request", "daemon", "comparison", "images"}

MAY_IMPORT = {
    **dict.fromkeys(GROUND, GROUND),
    "config": GROUND,
    **dict.fromkeys(PURE | COMPUTED | {"record"}, GROUND | {"config"}),
    "protocol": GROUND | {"config", "record"},  # the schema of records
    "views": GROUND | {"config", "record", "overlay"},  # the log of a run and its overlay
    "guarantee": FORMATS,
    "stored": FORMATS | {"guarantee"},
    "plan": RUN - {"results"},
    "results": RUN,
    "node": RUN,
    "sim": RUN | {"node"},
    "request": RUN | {"node", "sim"},
    "daemon": RUN | {"node", "request"},
    "comparison": RUN | {"sim", "request"},
    "dashboard": RUN | {"comparison"},
    "images": RUN | {"node", "request", "daemon"},
    "image_product": {"images"},
    "api": COMMANDS,
    "cli": COMMANDS | {"dashboard", "api"},
    "__main__": {"cli"},
}
"""For each part of the package, the other parts that it may import."""

WITH_IMAGES = {"gan", "plan", "results", "node", "sim", "request", "daemon", "comparison", "api"}
"""The parts that meet a user's images, and reach `images/` through `image_product.py`."""

PROTOCOL_MUST_NOT = {"zmq", "socket", "asyncio", "threading", "time", "random", "logging", "torch"}

ONLY_IN = {
    "zmq": ("daemon/network/",),
    "typer": ("cli/", "dashboard/"),
    "rich": ("cli/", "dashboard/", "api/progress.py", "api/grid_progress.py"),
    "networkx": ("overlay/",),
    "safetensors": ("gan/", "mixing/own_messages.py"),
    "huggingface_hub": ("gan/scoring/hub.py",),
    "pydicom": ("images/reading/dicom.py",),
    "tifffile": ("images/reading/tiff.py",),
    "openpyxl": ("images/reading/side_files.py",),
    "PIL": ("data/", "images/"),
    "prometheus_client": ("daemon/http.py",),
    "xxhash": ("protocol/frames.py",),
    "Crypto": (
        "mixing/secure_keys.py",
        "daemon/network/circuits/sealing.py",
        "daemon/network/signatures.py",
    ),
    "opacus": ("gan/privacy.py",),
    "submitit": ("comparison/cluster/engines.py",),
    "starlette": ("dashboard/",),
    "uvicorn": ("dashboard/",),
    "jinja2": ("views/",),
    "duckdb": ("views/",),
    "tensorboardX": ("views/",),
}
"""Third-party packages and the only places that may import them."""

NOWHERE = {"pickle", "marshal", "shelve", "dill", "cloudpickle", "joblib", "random"}
"""Modules that run what they read, and a generator that everybody shares."""

USERS_STEPS = ("gan/modules/copies.py", "gan/modules/game.py")
"""A user's step draws from the global generators, so these files seed and restore them."""

HEAVY = {"torch", "networkx", "matplotlib", "scipy", "sklearn", "zmq", "opacus"}
"""Slow to import; `p2pgan --help` must not wait for them."""

PARAMETERS_MAX = 6

FAMILIES = {"joint": ("images/joint/",), "mixture": ("images/mixture/",)}
"""Where each family of models is at home."""

FAMILY_INTERFACE = ("gan/family.py", "gan/model.py", "gan/size_table.py", "gan/building.py")

FAMILY_TESTS_MAX, FAMILY_TEST_FILES_MAX = 50, 21
"""How often, and in how many files, other code may ask which family a model is of."""

SEEDED = {"Generator", "PCG64", "default_rng", "SeedSequence", "BitGenerator"}
"""What of `numpy.random` is no global generator."""

GLOBAL_TORCH = {
    *("rand", "randn", "randint", "randperm", "normal", "bernoulli", "multinomial"),
    *("seed", "manual_seed"),
}
"""Functions of torch that draw from its global generator, or seed it."""


@dataclass(frozen=True)
class Import:
    """One imported module, with the place of its import."""

    module: str
    line: int
    is_at_head: bool
    """Executed when the importing module is: neither in a function nor for type checkers only."""


@dataclass(frozen=True)
class Source:
    """One module of the package."""

    inside: str
    """Path inside the package, such as `gan/cohort.py`."""
    text: str

    @cached_property
    def tree(self):
        return ast.parse(self.text)

    @property
    def part(self):
        """`gan` for every module of the folder; `config` for the file."""
        return self.inside.split("/")[0].removesuffix(".py")

    @property
    def module(self):
        name = f"{PACKAGE}/{self.inside}".removesuffix(".py").removesuffix("/__init__")
        return name.replace("/", ".")

    @cached_property
    def nodes(self):
        """All of the tree."""
        return tuple(ast.walk(self.tree))

    @cached_property
    def imports(self):
        for_types = {line for lines in self._for_types() for line in lines}
        later = for_types | {
            line for one in self.functions() for line in range(one.lineno, one.end_lineno + 1)
        }
        found = []
        for node in self.nodes:
            if isinstance(node, ast.Import):
                names = [alias.name for alias in node.names]
            elif isinstance(node, ast.ImportFrom):
                assert node.level == 0, f"{self.inside}:{node.lineno}: a relative import"
                names = [_imported(node.module or "", alias.name) for alias in node.names]
            else:
                continue
            found += [Import(one, node.lineno, node.lineno not in later) for one in names]
        if self.inside == "__init__.py":  # its exports are loaded at their first use, from above
            return [imported for imported in found if imported.is_at_head]
        return found

    def _for_types(self):
        """Lines of what is for type checkers only."""
        for node in self.nodes:
            if isinstance(node, ast.If) and "TYPE_CHECKING" in ast.unparse(node.test):
                last = node.body[-1]
                yield range(node.lineno, (last.end_lineno or last.lineno) + 1)

    @cached_property
    def names(self):
        """Every dotted name that is read, such as `np.random.seed`, with its line."""
        found = []
        for node in self.nodes:
            if isinstance(node, ast.Attribute | ast.Name) and (name := _dotted(node)):
                found.append((name, node.lineno))
        return found

    def functions(self):
        for node in self.nodes:
            if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef):
                yield node


def _dotted(node):
    """A name with all before its dots; empty for an attribute of anything else, as of a call."""
    if isinstance(node, ast.Name):
        return node.id
    before = _dotted(node.value) if isinstance(node, ast.Attribute) else ""
    return f"{before}.{node.attr}" if before and isinstance(node, ast.Attribute) else ""


def _imported(module, name):
    """`from package import name` imports the module `package.name`, if there is one."""
    below = ROOT.joinpath(*module.split("."), name)
    is_module = below.with_suffix(".py").is_file() or (below / "__init__.py").is_file()
    return f"{module}.{name}" if is_module else module


@cache
def sources():
    folder = ROOT / PACKAGE
    return tuple(
        Source(path.relative_to(folder).as_posix(), path.read_text(encoding="utf-8"))
        for path in sorted(folder.rglob("*.py"))
    )


def part_of(module):
    """The part of the package that a module belongs to; `None` for others."""
    package, _, rest = module.partition(".")
    return (rest.split(".")[0] or "__init__") if package == PACKAGE else None


@cache
def parts_behind(module):
    """The parts that an import brings along. Those of a converter are the ones that it needs."""
    if part_of(module) != "stored":
        return {part_of(module)}
    (source,) = (one for one in sources() if one.module == module)
    imports = (one.module for one in source.imports if one.module != module)
    return {part for name in imports for part in parts_behind(name)}


def arrows_point_down(source):
    """A converter in `stored/` may be used wherever all that it needs may be used."""
    may = MAY_IMPORT.get(source.part, set()) | {None, source.part}
    if source.part in WITH_IMAGES:
        may |= {"image_product"}
    for imported in source.imports:
        if above := parts_behind(imported.module) - may:
            yield imported.line, f"imports {imported.module}, and with it {', '.join(above)}"


def images_are_loaded_late(source):
    """The commands may import `images/`, but only once they need it."""
    for imported in source.imports:
        if source.part != "images" and part_of(imported.module) == "images" and imported.is_at_head:
            yield imported.line, f"imports {imported.module} at its head"


def protocol_is_pure(source):
    """No sockets, clocks, threads or shared randomness in the machines."""
    for imported in source.imports:
        if source.part == "protocol" and imported.module.split(".")[0] in PROTOCOL_MUST_NOT:
            yield imported.line, f"imports {imported.module}"
        is_pure = imported.module.endswith((".schema", ".absences", ".result"))
        is_log = part_of(imported.module) == "record" and not is_pure
        if source.part == "protocol" and is_log:
            yield imported.line, f"imports {imported.module}"


def packages_are_in_their_places(source):
    for imported in source.imports:
        places = ONLY_IN.get(imported.module.split(".")[0])
        if places and not source.inside.startswith(places):
            yield imported.line, f"imports {imported.module}, for {', '.join(places)} only"


def nothing_is_unpickled_or_evaluated(source):
    for imported in source.imports:
        is_seeded_for_users = imported.module == "random" and source.inside in USERS_STEPS
        if imported.module.split(".")[0] in NOWHERE and not is_seeded_for_users:
            yield imported.line, f"imports {imported.module}"
    for name, line in source.names:
        if (source.inside, name) == ("user_code.py", "exec"):  # the file that a user names
            continue
        if name in ("eval", "exec", "__import__", "torch.load", "np.load", "torch.hub"):
            yield line, f"uses {name}"


def environment_is_for_the_command_line(source):
    # These read `P2PGAN_DATA_DIR`, `P2PGAN_WEIGHTS_DIR` and Slurm's variables.
    others = ("paths.py", "comparison/cluster/engines.py", "comparison/cluster/job.py")
    others += ("gan/scoring/hub.py",)
    # This one reads no variable, but hands them all on to a node's process.
    may_read = source.part == "cli" or source.inside.startswith((*others, "daemon/up/children.py"))
    for name, line in source.names:
        if not may_read and name in ("os.environ", "os.getenv", "os.putenv", "environ"):
            yield line, f"uses {name}"


def randomness_is_handed_in(source):
    """No global generator of numpy or torch, and none without a seed."""
    uses = [] if source.inside in USERS_STEPS else source.names
    for name, line in uses:
        owner, _, function = name.rpartition(".")
        if name == "np.random.RandomState" and source.inside == "gan/modules/attributes.py":
            continue  # it only recognizes a user's generator, to save its state
        if owner in ("np.random", "numpy.random") and function not in SEEDED:
            yield line, f"uses {name}"
        if name == "torch.manual_seed" and source.inside.startswith("gan/modules/"):
            continue  # users' modules draw from the global generator
        if owner == "torch" and function.removesuffix("_like") in GLOBAL_TORCH:
            yield line, f"uses {name}"
    for node in source.nodes:
        if isinstance(node, ast.Call) and not node.args and not node.keywords:
            called = ast.unparse(node.func)
            if called.endswith(("default_rng", "PCG64", "SeedSequence")):
                yield node.lineno, f"{called} has no seed"


def functions_take_few_parameters(source):
    """Commands and their counterparts in Python apart: their parameters are options."""
    entries = (
        "cli/",
        *(f"api/{name}.py" for name in ("simulation", "comparison", "node", "run")),
    )
    for function in source.functions():
        a = function.args
        names = {p.arg for p in (*a.posonlyargs, *a.args, *a.kwonlyargs)} - {"self", "cls"}
        if not source.inside.startswith(entries) and len(names) > PARAMETERS_MAX:
            yield function.lineno, f"{function.name}: {len(names)} parameters"


def private_names_stay_in_their_module(source):
    """A helper that modules share has a plain name."""
    modules = set[str]()
    for node in source.nodes:
        if isinstance(node, ast.Import):
            modules |= {one.asname or one.name for one in node.names if part_of(one.name)}
        elif isinstance(node, ast.ImportFrom) and part_of(module := node.module or ""):
            for alias in node.names:
                if _imported(module, alias.name) != module:
                    modules.add(alias.asname or alias.name)
                elif _is_private(alias.name):
                    yield alias.lineno, f"imports {module}.{alias.name}"
    for name, line in source.names:
        owner, _, last = name.rpartition(".")
        if owner in modules and _is_private(last):
            yield line, f"uses {name}"


def families_are_apart(source):
    """No family imports another, and their interface imports none."""
    own = _family_at(source.inside)
    if own or source.inside.startswith(FAMILY_INTERFACE):
        for imported in source.imports:
            path = imported.module.removeprefix(f"{PACKAGE}.").replace(".", "/")
            if (other := _family_at(f"{path}.py") or _family_at(f"{path}/")) not in (None, own):
                yield imported.line, f"imports {imported.module}, of the {other} family"


WAYS_OUT = {
    "_user_sampler": {"images/release/gate.py", "results/saved.py"},
    "sampler": {
        "comparison/own_metric.py",
        *("images/release/gate.py", "images/release/checking.py", "images/audit/report.py"),
        *("results/saved.py", "results/run_evaluation.py", "comparison/training.py"),
    },
    "plain_generator": {"results/saved.py", "results/export.py"},
    "export": {"images/release/exporting.py"},
    "png_inside": {"views/pictures.py", "views/report/figures.py"},
}
"""The functions that give a run's weights or generated images, and who may call each. These callers
ask the gate first, or only measure."""


def all_that_leaves_passes_the_gate(source):
    calls = (node for node in source.nodes if isinstance(node, ast.Call))
    for call in () if source.part == "gan" else calls:
        name = ast.unparse(call.func).rpartition(".")[2]
        if source.inside not in WAYS_OUT.get(name, {source.inside}):
            yield call.lineno, f"calls {name} past the gate"
    for function in source.functions() if source.inside == "api/run.py" else ():
        text = ast.unparse(function)
        if "_saved.module(" in text and "_released(" not in text and "is_single" not in text:
            yield function.lineno, "returns a generator past the gate"


OTHER_SETTINGS = {
    *("plan/device_check.py", "images/audit/measures.py", "results/personal.py"),  # runs of theirs
    "daemon/start/node_plan.py",  # only for the run's name
}
"""The files that may copy a plan with other settings."""


def resolved_settings_stay(source):
    calls = (node for node in source.nodes if isinstance(node, ast.Call) and node.args)
    for call in () if source.inside in OTHER_SETTINGS else calls:
        is_copy = ast.unparse(call.func).endswith("replace")
        is_of_plan = re.search("plan|whole|old", ast.unparse(call.args[0]))
        if is_copy and is_of_plan and "config" in {one.arg for one in call.keywords}:
            yield call.lineno, "changes the settings of a plan"


def _family_at(inside):
    return next((name for name, homes in FAMILIES.items() if inside.startswith(homes)), None)


def _is_private(name):
    return name.startswith("_") and not name.endswith("__")


RULES = {
    arrows_point_down: [
        ("mixing/averaging.py", "from p2pgan.gan.models import model"),
        ("mixing/averaging.py", "def f():\n    import p2pgan.overlay"),
        ("record/reader.py", "from p2pgan import views"),
        ("views/terminal/tables.py", "from p2pgan.plan import experiment"),
        ("sim/lockstep/run.py", "from p2pgan.daemon import node"),
        ("config/run.py", "from p2pgan.overlay.graph import Overlay"),
        ("results/summary.py", "import p2pgan.sim.lockstep.run"),
        ("api/node.py", "from p2pgan.cli import start"),
        ("__init__.py", "from p2pgan.api.node import Node"),
        ("novelty/new.py", "from p2pgan.errors import ConfigError"),
        ("daemon/loop.py", "def f():\n    from p2pgan.images.joint import step"),
        ("record/reader.py", "from p2pgan import image_product"),
        ("record/reader.py", "from p2pgan.stored import generators"),
        ("stored/logs.py", "from p2pgan.plan import loaded"),
    ],
    images_are_loaded_late: [("api/run.py", "from p2pgan.images.release import gate")],
    all_that_leaves_passes_the_gate: [
        ("cli/sample.py", "run.sampler(nodes, 0)"),
        ("views/exports/series.py", "png_inside(folder, path, 9)"),
        ("api/run.py", "def weights(self):\n    return self._saved.module('0')"),
    ],
    resolved_settings_stay: [("sim/virtual/run.py", "replace(self.plan, config=other)")],
    families_are_apart: [
        ("images/joint/step.py", "from p2pgan.images.mixture import task"),
        ("gan/size_table.py", "from p2pgan.images import joint"),
    ],
    protocol_is_pure: [
        ("protocol/peer.py", "import time"),
        ("protocol/peer.py", "from p2pgan.record import writer"),
        ("protocol/peer.py", "def f():\n    from random import choice"),
    ],
    packages_are_in_their_places: [
        ("daemon/loop.py", "import zmq.asyncio"),
        ("sim/lockstep/run.py", "from rich.progress import Progress"),
        ("gan/models.py", "def f():\n    import networkx as nx"),
    ],
    nothing_is_unpickled_or_evaluated: [
        ("gan/scorer.py", "import pickle"),
        ("gan/scorer.py", "import torch\nx = torch.load('x')"),
        ("overlay/files.py", "x = eval('1')"),
    ],
    environment_is_for_the_command_line: [
        ("data/datasets.py", "import os\nx = os.environ['HOME']"),
        ("sim/lockstep/run.py", "import os\nx = os.getenv('HOME')"),
        ("daemon/loop.py", "from os import environ\nx = environ.get('HOME')"),
    ],
    randomness_is_handed_in: [
        ("gan/latents.py", "import numpy as np\nnp.random.seed(1)"),
        ("gan/latents.py", "import numpy as np\nx = np.random.normal()"),
        ("gan/latents.py", "import numpy as np\nx = np.random.default_rng()"),
        ("gan/latents.py", "import torch\nx = torch.randn_like(y)"),
        ("gan/latents.py", "import torch\ntorch.manual_seed(0)"),
    ],
    functions_take_few_parameters: [
        ("gan/models.py", "def f(a, b, c, d, e, /, f, *, g): ..."),
        ("gan/models.py", "class A:\n    def f(self, a, b, c, d, e, f, g): ..."),
    ],
    private_names_stay_in_their_module: [
        ("plan/plan.py", "from p2pgan.gan.models import model, _hidden"),
        ("plan/plan.py", "def f():\n    from p2pgan.plan.resolver import _HIDDEN as SHOWN"),
        ("plan/plan.py", "from p2pgan.gan import models\nmodels._hidden()"),
        ("plan/plan.py", "from p2pgan.plan import resolver as other\nother._hidden()"),
        ("plan/plan.py", "import p2pgan.gan.models\np2pgan.gan.models._hidden()"),
    ],
}
"""Every rule, with breaches that it has to see: a path inside the package and a text."""

KEPT = [
    (
        arrows_point_down,
        "daemon/loop.py",
        "from p2pgan.protocol.gossip.peer import Peer\nimport os",
    ),
    (arrows_point_down, "cli/app.py", "from p2pgan import __version__"),
    (packages_are_in_their_places, "daemon/network/transport.py", "import zmq"),
    (environment_is_for_the_command_line, "cli/options.py", "import os\nos.environ"),
    (nothing_is_unpickled_or_evaluated, "gan/scorer.py", "network.eval()"),
    (randomness_is_handed_in, "seeds.py", "np.random.Generator(np.random.PCG64(1))"),
    (functions_take_few_parameters, "cli/options.py", "def f(a, b, c, d, e, f, g): ..."),
    (functions_take_few_parameters, "gan/a.py", "class A:\n def f(self, a, b, c, d, e, f): ..."),
    (private_names_stay_in_their_module, "plan/a.py", "from p2pgan.plan.resolver import resolve"),
    (private_names_stay_in_their_module, "plan/a.py", "from p2pgan.plan import resolver"),
    (private_names_stay_in_their_module, "plan/a.py", "from p2pgan import __version__"),
]
"""What looks like a breach and is none."""


@pytest.mark.always
@pytest.mark.parametrize("rule", RULES, ids=lambda rule: rule.__name__)
def test_the_package_keeps_the_rule(rule):
    assert len(sources()) > 20, "the package was not found"
    breaches = [
        f"{PACKAGE}/{source.inside}:{line}: {what}"
        for source in sources()
        for line, what in rule(source)
    ]
    assert not breaches, "\n" + "\n".join(breaches)


@pytest.mark.parametrize(
    ("rule", "inside", "text"),
    [(rule, *breach) for rule, breaches in RULES.items() for breach in breaches],
)
def test_the_rule_sees_a_breach(rule, inside, text):
    assert list(rule(Source(inside, text)))


@pytest.mark.parametrize(("rule", "inside", "text"), KEPT)
def test_the_rule_sees_no_breach_where_there_is_none(rule, inside, text):
    assert list(rule(Source(inside, text))) == []


def family_tests(source):
    """Counts the places that ask which family a model is of, and not what it does."""
    asked = ("is_joint", "has_parts", "is_fitted", "is_site_model", "suits_rotation")
    called = [getattr(node.func, "id", "") for node in source.nodes if isinstance(node, ast.Call)]
    return sum(name in ("is_mixture", "is_site_model") for name in called) + sum(
        node.attr in asked or (node.attr == "family" and "kind" in ast.unparse(node.value))
        for node in source.nodes
        if isinstance(node, ast.Attribute)
    )


def test_few_places_ask_which_family_a_model_is_of():
    """Others ask `Model.family` or the family's traits, so that a new family need not edit them."""
    homes = ("config/model_kind.py", *FAMILY_INTERFACE, "images/joint/", "images/mixture/")
    outside = [source for source in sources() if not source.inside.startswith(homes)]
    counts = {source.inside: count for source in outside if (count := family_tests(source))}
    assert 0 < sum(counts.values()) <= FAMILY_TESTS_MAX, counts
    assert len(counts) <= FAMILY_TEST_FILES_MAX, counts


_OF_THE_PAST = re.compile(
    r"\brevision \d|\brevisions\b|`revision|\b0\.[1-9]\.0\b|\bdeprecated\b"
    r"|\b(earlier|older|old|previous) (releases?|versions?|revisions?|peers?|runs)\b",
    re.IGNORECASE,
)


def mentions_of_the_past(source):
    """Yields the lines that speak of an earlier version of p2pgan."""
    for number, line in enumerate(source.text.splitlines(), 1):
        if _OF_THE_PAST.search(line.replace("earlier run", "")) and "__version__" not in line:
            yield number


@pytest.mark.always
def test_only_one_folder_knows_of_earlier_versions():
    others = [source for source in sources() if source.part != "stored"]
    assert [f"{one.inside}:{line}" for one in others for line in mentions_of_the_past(one)] == []


@pytest.mark.parametrize("text", ["# as in 0.3.0", "# Up to revision 4", "# an older release"])
def test_a_mention_of_an_earlier_version_is_seen(text):
    assert list(mentions_of_the_past(Source("plan/plan.py", text))) == [1]


def test_every_part_has_its_place_in_the_layers():
    assert {source.part for source in sources()} <= MAY_IMPORT.keys()


def test_the_layers_themselves_have_no_cycle():
    parts = {part: may - GROUND - {part} for part, may in MAY_IMPORT.items() if part not in GROUND}
    order = list(graphlib.TopologicalSorter(parts).static_order())
    assert order.index("protocol") < order.index("daemon") < order.index("cli")


def needed_by(source):
    """The modules that one imports, if only for types, also by a name of `image_product.py`."""
    if source.part == "image_product":  # each of its names counts where it is used
        return set()
    needed = {one.module for one in source.imports if part_of(one.module)}
    for name, _ in source.names:
        owner, _, last = name.partition(".")
        if owner == "image_product" and last in image_product._HOMES:
            needed.add(f"{PACKAGE}.images.{image_product._HOMES[last]}")
    return needed


def circle(modules):
    """Modules that import each other in a circle; empty if there is none."""
    graph = {source.module: needed_by(source) for source in modules}
    try:
        graphlib.TopologicalSorter(graph).prepare()
    except graphlib.CycleError as cycle:
        return list(cycle.args[1])
    return []


@pytest.mark.always
def test_no_modules_import_each_other_in_a_circle():
    assert circle(sources()) == []


def test_a_circle_is_seen_even_through_a_function():
    a = Source("gan/losses.py", "from p2pgan.gan import models")
    b = Source("gan/models.py", "def f():\n    from p2pgan.gan.losses import loss")
    assert set(circle([a, b])) == {"p2pgan.gan.losses", "p2pgan.gan.models"}


def test_a_circle_is_seen_even_through_the_interface_to_images():
    a = Source("gan/models.py", "def f():\n    return image_product.JointFamily")
    b = Source("images/joint/family.py", "from p2pgan.gan.models import model")
    assert set(circle([a, b])) == {"p2pgan.gan.models", "p2pgan.images.joint.family"}


@pytest.mark.parametrize("first", ["p2pgan.cli.app", "p2pgan.views.exports.tables"])
def test_help_and_exports_of_tables_wait_for_nothing_slow(first):
    """What a module imports at its head, and what that imports, and so on."""
    by_module = {source.module: source for source in sources()}
    waiting, seen, slow = [first], set[str](), []
    while waiting:
        source = by_module[waiting.pop()]
        seen.add(source.module)
        for imported in source.imports:
            if imported.is_at_head and imported.module.split(".")[0] in HEAVY:
                slow.append(f"{PACKAGE}/{source.inside}:{imported.line}: {imported.module}")
            elif imported.is_at_head and imported.module in by_module.keys() - seen:
                waiting.append(imported.module)
    assert slow == []
    assert seen >= {first, "p2pgan.errors"}


def test_the_reading_path_is_short():
    page = (ROOT / "docs/internals/architecture.md").read_text(encoding="utf-8")
    path = re.findall(r"(?m)^\| \d+ \| `(.*?)`", page)
    assert 0 < len(path) <= 20
    path += [f"images/{name}" for name in re.findall(r"(?m)^\| [a-z] \| `(.*?)`", page)]
    assert set(path) <= {source.inside for source in sources()}


def test_no_test_file_imports_another():
    files = Path(__file__).parent.rglob("*.py")
    pattern = re.compile(r"^(from|import) (tests|\.)[\w.]*\btest_", re.MULTILINE)
    assert [file for file in files if pattern.search(file.read_text("utf-8"))] == []

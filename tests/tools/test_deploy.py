"""What lies in deploy for running nodes for real, as far as it can be tried out here."""

import configparser
import os
import re
import shlex
import shutil
import signal
import subprocess
import sys
from pathlib import Path
from urllib.parse import urlsplit

import pytest
import yaml

from p2pgan.config.daemon import http_place
from p2pgan.daemon.network.keys import Keyring, create
from p2pgan.overlay import files as overlay_files
from p2pgan.record.rundir import RunDirectory
from p2pgan.record.schema import Problem, RunOutcome, encode
from p2pgan.request.sources import Sources
from tests.docs.pages import BESIDE_THE_PACKAGE
from tests.docs.parsing import parse

ROOT = Path(__file__).parents[2]
DEPLOY = ROOT / "deploy"

PEERS, HEALTH = 5550, 9464
"""Ports, the same everywhere."""

STARTS = "start-node.sh"


def compose():
    return dict(yaml.safe_load((DEPLOY / "compose.yaml").read_text()))


def cluster():
    documents = yaml.safe_load_all((DEPLOY / "kubernetes.yaml").read_text())
    return {document["kind"]: document for document in documents}


def container():
    (found,) = cluster()["StatefulSet"]["spec"]["template"]["spec"]["containers"]
    return dict(found)


def image_variables():
    return dict(re.findall(r"(?m)^ENV (\w+)=(.*)$", (DEPLOY / "Dockerfile").read_text()))


def unit():
    """The unit with the last of each repeated key."""
    parser = configparser.ConfigParser(strict=False, interpolation=None)
    parser.optionxform = str  # type: ignore[assignment, method-assign]
    parser.read(DEPLOY / "p2pgan@.service")
    return parser


def after_start(command):
    """What a shell would hand to `start-node.sh`; values that are not known here stand for 0."""
    words = shlex.split(re.sub(r"%i|\"?\$\{HOSTNAME##\*-\}\"?|\$node", "0", command))
    place = next(i for i, word in enumerate(words) if word.endswith(STARTS))
    return words[place + 1 :]


def starts():
    """Every call of `start-node.sh`, with the file that it stands in."""
    yield "p2pgan@.service", after_start(unit()["Service"]["ExecStart"])
    yield "kubernetes.yaml", after_start(container()["args"][0])
    for name, service in compose()["services"].items():
        yield f"compose.yaml {name}", list(service["command"])
    script = (DEPLOY / "slurm.sh").read_text().replace("\\\n", " ").replace('"$@"', "")
    (line,) = [line for line in script.splitlines() if line.endswith(" &")]
    yield "slurm.sh", after_start(line.removesuffix("&"))


@pytest.fixture
def shims(tmp_path):
    """An environment in which `p2pgan` is this script."""

    def make(script):
        folder = tmp_path / "bin"
        folder.mkdir()
        path = folder / "p2pgan"
        path.write_text(f"#!/bin/sh\n{script}\n")
        path.chmod(0o755)
        path_variable = f"{folder}:{Path(sys.executable).parent}:{os.environ['PATH']}"
        return {**os.environ, "PATH": path_variable, "PYTHONPATH": str(ROOT)}

    return make


@pytest.mark.sampled
@pytest.mark.parametrize("is_again", [False, True])
@pytest.mark.parametrize(("where", "words"), list(starts()), ids=[where for where, _ in starts()])
def test_a_start_is_a_command_line(tmp_path, shims, where, words, is_again):
    """As the shell makes it, the first time and the next."""
    node, _, *options = words
    if is_again:
        log = tmp_path / "run" / "nodes" / node / "events.jsonl"
        log.parent.mkdir(parents=True)
        log.touch()
    done = subprocess.run(
        [DEPLOY / STARTS, node, str(tmp_path / "run"), *options],
        env=shims('printf "%s\\n" "$@"'),
        capture_output=True,
        text=True,
        check=True,
    )
    told = tuple(done.stdout.splitlines())
    parse(told)
    assert told[:2] == ("node", "start")
    assert ("--resume" in told) == is_again
    assert told[told.index("--id") + 1] == node


@pytest.mark.parametrize(
    ("code", "status", "starts"),
    [
        ("", 0, 1),
        ("alone", 3, 1),
        ("diverged", 1, 1),
        ("apart", 1, 1),
        ("failed", 1, 3),
        ("", 1, 3),
        ("", 2, 1),
        ("", 137, 3),
    ],
)
def test_a_node_is_restarted_only_if_that_may_mend_its_end(tmp_path, shims, code, status, starts):
    """An earlier start has logged a lasting problem, which must not count for this one."""
    directory = RunDirectory(tmp_path / "run")
    log = directory.node_events("0")
    log.parent.mkdir(parents=True)

    def line(code):
        lists = {"confirmed": [], "sites": [], "missing": [], "problems": [Problem(code=code)]}
        return encode(RunOutcome(state="failed", status=1, iterations=0, **lists)).decode()

    log.write_text(line("diverged") + "\n")
    logs = f"echo '{line(code)}' $$ >>{log}; echo stopped >>{log}" if code else ":"
    restarts = {"NODE_RESTARTS": "2", "NODE_RESTART_WAIT_S": "0"}
    environment = shims(f"echo started; {logs}; exit {status}") | restarts
    command = [DEPLOY / STARTS, "0", directory.path]
    done = subprocess.run(command, env=environment, capture_output=True, text=True, check=False)
    assert (done.returncode, done.stdout.count("started")) == (status, starts)
    del environment["NODE_RESTARTS"]
    retry = unit()["Service"]["RestartForceExitStatus"]
    assert f"Environment=NODE_RETRY_STATUS={retry}\n" in (DEPLOY / "p2pgan@.service").read_text()
    environment["NODE_RETRY_STATUS"] = retry
    done = subprocess.run(command, env=environment, capture_output=True, text=True, check=False)
    assert (done.returncode, done.stdout) == (int(retry) if starts > 1 else status, "started\n")


def test_a_stop_reaches_the_node_and_waits_for_it(tmp_path, shims):
    node = "trap 'echo saved; exit 0' TERM; echo started; while :; do sleep 0.05; done"
    command, environment = [DEPLOY / STARTS, "0", tmp_path], shims(node) | {"NODE_RESTARTS": "2"}
    with subprocess.Popen(command, env=environment, stdout=subprocess.PIPE, text=True) as script:
        assert script.stdout.readline() == "started\n"
        script.terminate()
        assert (script.stdout.read(), script.wait()) == ("saved\n", 0)


@pytest.mark.parametrize("has_key", [False, True])
def test_a_node_without_a_key_makes_one(tmp_path, shims, has_key):
    keys = tmp_path / "keys"
    keys.mkdir()
    if has_key:
        (keys / "0.key_secret").touch()
    done = subprocess.run(
        [DEPLOY / STARTS, "0", str(tmp_path / "run")],
        env={**shims('echo "$@"'), "P2PGAN_KEYS": str(keys)},
        capture_output=True,
        text=True,
        check=True,
    )
    *made, started = done.stdout.splitlines()
    assert made == ([] if has_key else [f"keys new 0 --out {keys}"])
    for line in made:
        parse(tuple(line.split()))
    assert started.startswith("node start --id 0")


HINTED = re.compile(r"^#   \$ (.*p2pgan node .*)$", re.MULTILINE)


@pytest.mark.parametrize(
    "line",
    [line for path in sorted(DEPLOY.iterdir()) for line in HINTED.findall(path.read_text())],
)
def test_what_the_headers_tell_people_to_type_is_understood(line):
    words = shlex.split(line.replace("/opt/p2pgan/bin/", ""))
    parse(tuple(words[len(words) - words[::-1].index("p2pgan") :]) if "node" in words else ())


def test_every_file_says_what_is_tested_and_what_is_not():
    paths = [path for path in DEPLOY.iterdir() if path.suffix != ".json"]
    assert len(paths) == 6
    for path in paths:
        text = path.read_text()
        assert "# Tested (tests/tools/test_deploy.py)" in text, path
        assert "UNTESTED: " in text or path.name.startswith("start-"), path


# -- systemd ---------------------------------------------------------------------------------------


@pytest.mark.slow
@pytest.mark.skipif(shutil.which("systemd-analyze") is None, reason="no systemd-analyze here")
def test_systemd_understands_the_unit(tmp_path):
    """Its programs lie elsewhere than on the machine that it is for."""
    text = (DEPLOY / "p2pgan@.service").read_text().replace("/opt/p2pgan/bin/", f"{DEPLOY}/")
    path = tmp_path / "p2pgan@.service"
    path.write_text(text)
    done = subprocess.run(
        ["systemd-analyze", "verify", "--man=no", str(path)], capture_output=True, text=True
    )
    assert "p2pgan" not in done.stderr, done.stderr
    path.write_text(text.replace("Type=notify", "Type=nonsense"))
    done = subprocess.run(
        ["systemd-analyze", "verify", "--man=no", str(path)], capture_output=True, text=True
    )
    assert "p2pgan" in done.stderr, "it would see a mistake"


def test_the_unit_waits_long_enough_and_starts_again():
    service = unit()["Service"]
    assert (service["Type"], service["Restart"]) == ("notify", "on-abnormal")
    assert "--data" in service["ExecStart"].split()
    assert "PrivateDevices" not in service, "it would hide the GPUs"
    config = Sources({}).config()
    assert float(service["TimeoutStopSec"]) > config.daemon.drain_s + 10
    assert float(service["WatchdogSec"]) > 12 * config.daemon.stalled_s
    assert "MemoryMax" not in service, "no one limit suits all models and images"


def test_the_unit_s_variables_are_settings():
    lines = (DEPLOY / "p2pgan@.service").read_text().splitlines()
    pairs = [line.split("=", 1)[1] for line in lines if line.startswith("Environment=")]
    variables = dict(pair.split("=", 1) for pair in pairs)
    config = Sources({}, environment=variables).config()
    assert http_place(config.daemon.http) == ("127.0.0.1", HEALTH)
    assert config.keys.startswith(f"%S/{unit()['Service']['StateDirectory']}/"), (
        "it may write there"
    )
    assert variables["XDG_RUNTIME_DIR"].removeprefix("%t/") == unit()["Service"]["RuntimeDirectory"]


# -- containers ------------------------------------------------------------------------------------


def option(words, name):
    return words[words.index(name) + 1]


def check_overlay(overlay, names):
    """Every node is where its container is."""
    assert set(overlay.nodes) == set(names)
    for node, host in names.items():
        address = urlsplit(overlay.address(node) or "")
        assert (address.hostname, address.port) == (host, PEERS)


def check_ports(words):
    assert urlsplit(option(words, "--address")).port == PEERS
    assert http_place(option(words, "--http")) == ("0.0.0.0", HEALTH)


def test_compose_and_its_overlay_agree():
    services = compose()["services"]
    names = {service["command"][0]: name for name, service in services.items()}
    check_overlay(overlay_files.read(DEPLOY / "overlay.json"), names)
    for name, service in services.items():
        check_ports(service["command"])
        overlay, state, keys = service["volumes"]
        assert keys == f"keys:{service['environment']['P2PGAN_KEYS']}"
        assert overlay.startswith("./overlay.json:")
        assert option(service["command"], "--overlay") == overlay.split(":")[1]
        assert state.split(":")[0] == name, "each has a disk of its own"
        assert service["command"][1].startswith(state.split(":")[1])
        assert service["build"]["dockerfile"] == "deploy/Dockerfile"
        assert "image" not in service, "services that build one tag at once collide"
    assert set(compose()["volumes"]) == {*services, "keys"}


def test_the_image_has_what_it_needs_and_asks_what_a_node_answers():
    text = (DEPLOY / "Dockerfile").read_text()
    copied = [line.split()[1:-1] for line in text.splitlines() if line.startswith("COPY ")]
    assert all((ROOT / path).exists() for paths in copied for path in paths)
    assert set(BESIDE_THE_PACKAGE) <= {path for paths in copied for path in paths}
    assert f"http://127.0.0.1:{HEALTH}/healthz" in text
    assert f"EXPOSE {PEERS} {HEALTH}" in text
    assert f'ENTRYPOINT ["{STARTS}"]' in text


@pytest.mark.slow
def test_downloads_go_into_the_image_s_volume():
    text, variables = (DEPLOY / "Dockerfile").read_text(), image_variables()
    (volume,) = re.findall(r"(?m)^VOLUME (.*)$", text)
    program = (
        "from huggingface_hub.constants import HF_HUB_CACHE; print(HF_HUB_CACHE); "
        "from p2pgan.paths import data_dir; print(data_dir())"
    )
    environment = {**variables, "PYTHONPATH": str(ROOT)}
    places = subprocess.check_output([sys.executable, "-c", program], env=environment, text=True)
    assert [Path(place).is_relative_to(volume) for place in places.splitlines()] == [True, True]


def uncommented(name, start):
    """A file as its user would edit it, with the line that begins so."""
    text, count = re.subn(f"# (?={start})", "", (DEPLOY / name).read_text())
    assert count == 1
    return [*yaml.safe_load_all(text)][-1]


def test_one_argument_and_one_line_give_a_container_a_gpu():
    text = (DEPLOY / "Dockerfile").read_text()
    assert text.index("\nFROM ") < text.index("\nARG TORCH=cpu\n") < text.index("/whl/$TORCH")
    for service in uncommented("compose.yaml", "gpus: ")["services"].values():
        assert service["gpus"] == "all"
        assert service["build"]["args"] == {"TORCH": "${TORCH:-cpu}"}
    pod = uncommented("kubernetes.yaml", "limits: ")["spec"]["template"]["spec"]
    assert pod["containers"][0]["resources"]["limits"]["nvidia.com/gpu"] == 1


@pytest.mark.slow
def test_the_cluster_s_names_ports_and_probes_agree(tmp_path):
    found = cluster()
    spec, service = found["StatefulSet"]["spec"], found["Service"]
    tables = found["ConfigMap"]["data"]
    path = tmp_path / "overlay.json"
    path.write_text(tables["overlay.json"])
    pods = {str(i): f"p2pgan-{i}.{spec['serviceName']}" for i in range(spec["replicas"])}
    check_overlay(overlay_files.read(path), pods)
    assert service["metadata"]["name"] == spec["serviceName"]
    assert service["spec"]["clusterIP"] == "None"
    labels = spec["template"]["metadata"]["labels"]
    assert service["spec"]["selector"] == spec["selector"]["matchLabels"] == labels
    ports = {port["name"]: port["containerPort"] for port in container()["ports"]}
    assert ports == {"peers": PEERS, "health": HEALTH}
    assert ports == {port["name"]: port["port"] for port in service["spec"]["ports"]}
    for probe, path_ in (("startup", "healthz"), ("liveness", "healthz"), ("readiness", "readyz")):
        asked = container()[f"{probe}Probe"]["httpGet"]
        assert asked == {"path": f"/{path_}", "port": "health"}
    check_ports(after_start(container()["args"][0]))


@pytest.mark.slow
def test_the_cluster_s_settings_and_places_are_real(tmp_path):
    path = tmp_path / "run.toml"
    path.write_text(cluster()["ConfigMap"]["data"]["run.toml"])
    assert Sources({}, file=path).config().algorithm == "gossip"
    pod = cluster()["StatefulSet"]["spec"]["template"]["spec"]
    volumes = {volume["name"] for volume in pod["volumes"]}
    claims = cluster()["StatefulSet"]["spec"]["volumeClaimTemplates"]
    volumes |= {claim["metadata"]["name"] for claim in claims}
    mounts = {mount["name"]: mount["mountPath"] for mount in container()["volumeMounts"]}
    assert set(mounts) == volumes
    words = after_start(container()["args"][0])
    assert words[1].startswith(mounts["state"])
    assert option(words, "--overlay") == f"{mounts['settings']}/overlay.json"
    assert image_variables()["XDG_CACHE_HOME"].startswith(f"{mounts['state']}/")
    (variable,) = container()["env"]
    assert variable == {"name": "P2PGAN_KEYS", "value": mounts["keys"]}
    assert pod["terminationGracePeriodSeconds"] > Sources({}).config().daemon.drain_s + 10
    assert pod["enableServiceLinks"] is False, "its variables would be taken for settings"


def test_the_cluster_s_keys_lie_where_a_node_looks_for_them(tmp_path):
    """As `kubectl create secret` names them: by their files, whatever folder these are in."""
    spec = cluster()["StatefulSet"]["spec"]
    (volume,) = [v for v in spec["template"]["spec"]["volumes"] if v["name"] == "keys"]
    for node in map(str, range(spec["replicas"])):
        create(tmp_path / "made", node)
    made = {path.name: path for path in (tmp_path / "made").rglob("*.key*")}
    assert {item["key"] for item in volume["secret"]["items"]} == made.keys()
    for item in volume["secret"]["items"]:
        mounted = tmp_path / "mounted" / item["path"]
        mounted.parent.mkdir(parents=True, exist_ok=True)
        made[item["key"]].rename(mounted)
    assert {*Keyring(tmp_path / "mounted", "0").nodes()} == {"0", "1", "2", "3"}


# -- Slurm -----------------------------------------------------------------------------------------


@pytest.mark.parametrize("name", ["slurm.sh", STARTS])
def test_the_shell_understands_the_scripts(name):
    subprocess.run(["bash", "-n", str(DEPLOY / name)], check=True)
    assert os.access(DEPLOY / name, os.X_OK)


NODE = """
import signal, sys
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])
print(*sys.argv[1:], flush=True)
signal.sigwait([signal.SIGTERM])
print("saved")
"""
"""Stands for a node: it prints its command line, and saves when it is stopped."""


@pytest.fixture
def task(tmp_path, shims):
    """Starts a task of the array 5-6 of job 7, whose `scontrol` prints what it is asked."""
    python = shlex.quote(sys.executable)
    environment = shims(f"""case $1 in
        overlay) exec {python} -m p2pgan "$@" >&2;;
        node) exec {python} -c {shlex.quote(NODE)} "$@";;
    esac""")
    for name, line in {"scontrol": 'echo "$@"', "hostname": "echo localhost"}.items():
        (tmp_path / "bin" / name).write_text(f"#!/bin/sh\n{line}\n")
        (tmp_path / "bin" / name).chmod(0o755)
    environment |= {
        "SHARED": str(tmp_path / "shared"),
        "SLURM_SUBMIT_DIR": str(ROOT),
        "SLURM_ARRAY_TASK_MIN": "5",
        "SLURM_ARRAY_TASK_MAX": "6",
        "SLURM_ARRAY_TASK_COUNT": "2",
        "SLURM_ARRAY_JOB_ID": "7",
    }
    started = []

    def start(node, base_port):
        own = {"SLURM_ARRAY_TASK_ID": str(5 + node), "BASE_PORT": str(base_port)}
        words = ["bash", DEPLOY / "slurm.sh", "--iterations", "10"]
        process = subprocess.Popen(words, env=environment | own, stdout=subprocess.PIPE, text=True)
        started.append(process)
        return process

    yield start
    for process in started:
        with process:
            process.terminate()


def check_started(tasks, base_port):
    """Each node is asked to start where its overlay says that it is, and that knows the others."""
    addresses = [f"tcp://localhost:{base_port + node}" for node in range(2)]
    for node, process in enumerate(tasks):
        words = process.stdout.readline().split()
        parse(tuple(words))
        overlay = overlay_files.read(Path(option(words, "--overlay")))
        assert [overlay.address(name) for name in "01"] == addresses
        assert option(words, "--id") == str(node)
        assert urlsplit(option(words, "--address")).port == base_port + node
        assert option(words, "--advertise") == addresses[node]
        assert option(words, "--iterations") == "10"


@pytest.mark.slow
def test_tasks_are_requeued_at_their_time_limit_and_find_each_other_elsewhere(task):
    (name,) = re.findall(r"(?m)^#SBATCH --signal=B:(\w+)@", (DEPLOY / "slurm.sh").read_text())
    tasks = [task(node, 20000) for node in range(2)]
    check_started(tasks, 20000)
    for node, process in enumerate(tasks):
        process.send_signal(signal.Signals[f"SIG{name}"])
        assert process.stdout.read() == f"saved\nrequeue 7_{5 + node}\n"

    tasks = [task(node, 30000) for node in range(2)]
    check_started(tasks, 30000)
    for process in tasks:
        process.terminate()  # as `scancel` does
        assert (process.stdout.read(), process.wait()) == ("saved\n", 0)


def test_an_array_with_gaps_is_refused(tmp_path):
    done = subprocess.run(
        ["bash", str(DEPLOY / "slurm.sh")],
        env={
            **os.environ,
            "SHARED": str(tmp_path / "shared"),
            "SLURM_ARRAY_TASK_ID": "4",
            "SLURM_ARRAY_TASK_MIN": "0",
            "SLURM_ARRAY_TASK_MAX": "4",
            "SLURM_ARRAY_TASK_COUNT": "3",
        },
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 1
    assert "got 3 from 0 to 4 - at --array" in done.stderr
    assert not (tmp_path / "shared").exists()

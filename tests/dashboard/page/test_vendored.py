"""Other people's files are what they were when published, and the page asks for nothing else."""

import hashlib
import re
import tomllib

from tools.page_server import STATIC

VENDOR = STATIC / "vendor"


def test_every_vendored_file_is_listed_with_its_hash():
    packages = tomllib.loads((VENDOR / "VENDORED.toml").read_text(encoding="utf-8"))["package"]
    listed = {name: digest for package in packages for name, digest in package["sha256"].items()}
    there = {path for path in VENDOR.iterdir() if path.name != "VENDORED.toml"}
    assert {path.name: hashlib.sha256(path.read_bytes()).hexdigest() for path in there} == listed
    for package in packages:
        files = [(VENDOR / name).read_text(encoding="utf-8") for name in package["sha256"]]
        assert any(package["version"] in text for text in files)
        assert any("Permission is hereby granted" in text for text in files), "no licence"


def test_nothing_comes_from_elsewhere():
    """Neither a CDN nor anything inline, which the content policy would refuse."""
    for path in STATIC.glob("*.*"):
        text = path.read_text(encoding="utf-8").replace("http://www.w3.org/2000/svg", "")
        assert "//" not in re.sub(r"(^|\s)//.*", "", text), path.name
    page = (STATIC / "index.html").read_text(encoding="utf-8")
    assert not re.search(r"style=|\son\w+=|<style|<script(?![^>]* src=)", page)


def test_all_modules_are_asked_for_at_once():
    """Else the browser learns of most of them only when it has read the first."""
    page = (STATIC / "index.html").read_text(encoding="utf-8")
    for path in STATIC.glob("*.js"):
        assert f'="static/{path.name}"' in page, f"index.html does not preload {path.name}"

"""Writes overlay files for tests of commands."""

import json


def overlay_file(folder, addresses, name="two.json"):
    nodes = [{"id": n, **({"address": a} if a else {})} for n, a in addresses.items()]
    first, second = addresses
    tables = {
        "directed": False,
        "multigraph": False,
        "graph": {"name": "two"},
        "nodes": nodes,
        "edges": [{"source": first, "target": second}],
    }
    path = folder / name
    path.write_text(json.dumps(tables))
    return path

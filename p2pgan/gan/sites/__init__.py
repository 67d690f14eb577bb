"""The site models, whose generator tells the sites' images apart.

| models | family |
| --- | --- |
| `joint-`, the default | `_joint/` |
| `parts-` | `_parts/` |
| `projected-`, `pixel-` | `_averaged.py`, with `task.py` and `networks.py` |

Other code asks the interface in `_family.py`. The families share `_shared/` and `groups.py`.
"""

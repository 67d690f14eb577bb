"""The card that says what holds a run back."""

from starlette.requests import Request
from starlette.responses import Response

from p2pgan.dashboard.answers import Json
from p2pgan.dashboard.state.watched import WatchedRun

_SITES_MAX = 200


async def get_diagnosis(run: WatchedRun, request: Request) -> Response:
    """Serves the diagnosis of the whole log so far, and the node ids of the links to mark."""
    del request
    diagnosis, ids = run.diagnosed.current(), {name: node for node, name in run.sites.items()}
    links = [
        [ids.get(one, one), ids.get(other, other), look]
        for (one, other), look in diagnosis.troubled_links().items()
    ]
    table = diagnosis.table(_SITES_MAX)
    return Json(
        {"findings": diagnosis.findings, "note": diagnosis.note, "table": table, "links": links}
    )

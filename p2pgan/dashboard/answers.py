"""Helpers of all routes: numeric query parameters and JSON responses."""

from contextlib import suppress
from typing import Any

from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import Response

from p2pgan.record.schema import encode


class Json(Response):
    """A JSON response in which non-finite numbers become `null`."""

    media_type = "application/json"

    def render(self, content: Any) -> bytes:
        return encode(content)


def number(request: Request, name: str) -> float | None:
    """Returns the query parameter `name` as a finite number, or `None` if it is absent."""
    text = request.query_params.get(name)
    if text is None:
        return None
    with suppress(ValueError):
        value = float(text)
        if abs(value) < float("inf"):
            return value
    raise HTTPException(400, f"expected a number as `{name}`")

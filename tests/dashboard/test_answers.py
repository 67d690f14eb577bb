"""Numbers in a query, and JSON in an answer."""

import pytest
from starlette.exceptions import HTTPException
from starlette.requests import Request

from p2pgan.dashboard.answers import Json, number


def test_only_finite_numbers_come_and_go():
    request = Request({"type": "http", "query_string": b"a=1.5&b=nan"})
    assert (number(request, "a"), number(request, "c")) == (1.5, None)
    with pytest.raises(HTTPException, match="`b`"):
        number(request, "b")
    assert Json([float("inf")]).body == b"[null]"

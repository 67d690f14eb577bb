"""Lets a log change its records as they are read, which views use to call sites by name."""

from collections.abc import Callable, Iterator

from p2pgan.record.schema import Record


def retold(log: object, records: Iterator[Record]) -> Iterator[Record]:
    """Passes the `records` of `log` through its function `retell`, if it has one."""
    retell: Callable[[Record], Record] | None = getattr(log, "retell", None)
    return records if retell is None else map(retell, records)

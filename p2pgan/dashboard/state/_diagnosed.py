"""Keeps the diagnosis of a growing log up to date."""

from typing import Final

from p2pgan.inspect._diagnosis.diagnosis import diagnose
from p2pgan.inspect._diagnosis.evidence import Evidence
from p2pgan.inspect._diagnosis.findings import Diagnosis
from p2pgan.inspect._diagnosis.timings import Timings
from p2pgan.inspect._named import ids_in, named
from p2pgan.inspect.vectors.exchanges import VectorTally
from p2pgan.record._retelling import retold
from p2pgan.record.history import RunHistory
from p2pgan.record.rundir import Log
from p2pgan.record.schema import Record

_BATCH: Final = 500


class Diagnosed:
    """Reads records as `logs summary` does, with the sites' names, so that both say the same."""

    def __init__(self, log: Log) -> None:
        self._log = named(log)
        self._timings, self._history = Timings(), RunHistory()
        self._tally = VectorTally(ids=ids_in(self._log))
        self._unread: list[Record] = []
        self._diagnosis: Diagnosis | None = None

    def add(self, record: Record) -> None:
        self._unread.append(record)
        self._diagnosis = None
        if len(self._unread) >= _BATCH:
            self._read()

    def _read(self) -> None:
        records, self._unread = [*retold(self._log, iter(self._unread))], []
        self._timings.add_all(records)
        self._tally.add_all(records)
        for record in records:
            self._history.add(record)

    def current(self) -> Diagnosis:
        if self._diagnosis is None:
            self._read()
            evidence = Evidence(self._log, self._timings, self._history, self._tally)
            self._diagnosis = diagnose(evidence)
        return self._diagnosis

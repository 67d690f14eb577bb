"""The name under which `audit` and `withdraw` read a stored study."""

from pathlib import Path
from typing import Any

from p2pgan.stored.studies import study_in


class StudyFolder:
    """A run's folder, which may hold a study."""

    def __init__(self, path: Path) -> None:
        self._study: Any = study_in(path)
        self.exists = self._study is not None

    def members(self) -> Any:
        return self._study

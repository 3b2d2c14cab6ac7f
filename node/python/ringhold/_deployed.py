"""The classes that a local cluster runs, and the file with the layouts that its stored actors may have."""

import contextlib
import json
import os
import sys
import zlib
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path

from ._schema.classes import is_actor_class, type_name
from ._translate import History, Pending, Translation, translate
from .errors import Error, SourceError

_FILE = "python-layouts.json"
_FORMAT = 1


class Deployed:
    def __init__(self, data_dir: Path) -> None:
        self._file = data_dir / _FILE
        self.classes: list[type] = []
        self._history = _read(self._file)

    def translate(self, classes: Sequence[type], pending: Pending | None = None) -> Translation:
        """Translates these classes, and the deployed ones that remain. `pending` defaults to the stored value."""
        try:
            return translate(classes, self.classes, History(self._history.layouts, pending or self._history.pending))
        except SourceError as error:
            names = set(map(type_name, classes))
            for cls in self.classes:
                latest = getattr(sys.modules.get(cls.__module__), cls.__name__, cls)
                if type_name(cls) not in names and latest is not cls and is_actor_class(latest):
                    error.args = (f"{error}\n`{cls.__name__}` has been defined again too: deploy them together",)
            raise

    def record(self, translation: Translation) -> None:
        _write(self._file, History(translation.layouts, Pending.ANY))
        self.classes, self._history = list(translation.sites), History(translation.layouts, Pending.ANY)

    def record_settled(self) -> None:
        """Notes that the nodes have stopped with no messages but delayed ones."""
        _write(self._file, History(self._history.layouts, Pending.DELAYED))

    def record_running(self) -> None:
        """Withdraws that note, because nodes that start without classes run the stored ones."""
        if self._history.layouts:
            self._history = History(self._history.layouts, Pending.ANY)
            _write(self._file, self._history)

    @contextlib.contextmanager
    def starting(self, translation: Translation, has_started: Callable[[], bool]) -> Iterator[None]:
        """Stores the layouts before a node can convert its data, and withdraws them if none starts."""
        if not self._history.layouts:
            # The first node creates the directory.
            yield
        else:
            _write(self._file, History(translation.layouts, Pending.ANY))
            try:
                yield
            except BaseException:
                if not has_started():
                    _write(self._file, self._history)
                raise
        self.record(translation)


def _read(file: Path) -> History:
    try:
        stored = json.loads(file.read_bytes())
        if stored["format"] != _FORMAT:
            raise Error(f"cannot read {file}, which has format {stored['format']}: use the release that wrote it")
        if stored["crc32"] != _checksum(stored["types"]):
            raise ValueError
        return History(stored["types"], Pending[stored["pending"]])
    except (FileNotFoundError, NotADirectoryError):
        return History()
    except OSError as error:
        raise Error(f"cannot read {file}: {error.strerror}") from None
    except (ValueError, LookupError, TypeError):
        raise Error(f"{file} is damaged: restore it, or remove it and start with the classes that ran last") from None


def _checksum(layouts: object) -> int:
    return zlib.crc32(json.dumps(layouts).encode())


def _write(file: Path, history: History) -> None:
    draft, stored = file.with_suffix(".new"), {"format": _FORMAT, "pending": history.pending.name}
    try:
        with draft.open("w", encoding="utf-8") as out:
            json.dump(stored | {"crc32": _checksum(history.layouts), "types": history.layouts}, out)
            out.flush()
            os.fsync(out.fileno())
        draft.replace(file)
        folder = os.open(file.parent, os.O_RDONLY)
        try:
            os.fsync(folder)
        finally:
            os.close(folder)
    except OSError as error:
        raise Error(f"cannot write {file}: {error.strerror}") from None

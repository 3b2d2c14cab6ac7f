"""Finds certificates, and starts connections."""

import os
from collections.abc import Iterable
from pathlib import Path

from . import _exit, _native
from .errors import Error, Unreachable

Folder = str | os.PathLike[str]

ADDRESS = "127.0.0.1:7420"
TIMEOUT = 10.0
STUCK_AFTER = 120.0


def begin(
    address: str | Iterable[str], data_dir: Folder | None, tls: Folder | None, timeout: float, stuck_after: float
) -> "_native.Call[_native.Connection]":
    """Returns the call that connects."""
    try:
        addresses = address if isinstance(address, str) else ",".join(address)
    except TypeError:
        raise TypeError(f'an address is a text "HOST:PORT" or a list of them, not {address!r}') from None
    if data_dir is not None and tls is not None:
        raise ValueError("name the certificates with data_dir= or with tls=, not with both")
    folder = Path(tls if tls is not None else Path("ringhold-data" if data_dir is None else data_dir, "tls")).absolute()
    ca = folder / "ca.pem"
    try:
        ca.open().close()
    except FileNotFoundError:
        if tls is not None:
            raise Error(f"{folder} contains no ca.pem: `ringhold cluster certificate` creates one") from None
        raise Unreachable(
            f"cannot connect to {addresses}: {ca} does not exist, so no node has been started with this data "
            "directory. Start one with ringhold.start(), name a running node's directory with data_dir=, "
            "or a directory of certificates with tls="
        ) from None
    except OSError as error:
        raise Error(
            f"cannot read {ca}: {error.strerror}. Run as the node's user, or name a directory with your own "
            "certificate with tls=: `ringhold cluster certificate` creates one"
        ) from None
    _exit.install()
    return _native.connect(addresses, ca, _own(folder), timeout, stuck_after)


def _own(folder: Path) -> tuple[Path, Path] | None:
    """Returns a certificate and its key: an operator's if this user can read it, or else a client's."""
    pairs = [(folder / f"{name}.pem", folder / f"{name}.key") for name in ("operator", "client")]
    readable = [pair for pair in pairs if all(os.access(file, os.R_OK) for file in pair)]
    present = [pair for pair in reversed(pairs) if pair[0].exists()]
    return next(iter(readable + present), None)

"""Reads the flights that left New York in 2013. `node/data/README.md` has their format, source and licence."""

import itertools
import zlib
from pathlib import Path

import numpy as np
import pandas as pd

FILE = Path(__file__).resolve().parents[2] / "data" / "flights.bin"


def read_flights() -> pd.DataFrame:
    """Returns a row for each flight, in the order of the schedule. Times and delays are minutes."""
    file = FILE.read_bytes()
    if file[:12] != b"RHFLIGHT\x01\0\0\0":
        raise ValueError(f"{FILE} is not a file of flights of version 1")
    count, body = int.from_bytes(file[12:16], "little"), iter(zlib.decompress(file[32:]))

    def take(size: int) -> bytes:
        return bytes(itertools.islice(body, size))

    def names(width: int) -> np.ndarray:
        return np.frombuffer(take(width * int.from_bytes(take(2), "little")), f"S{width}").astype(str)

    def varint() -> int:
        byte = next(body)
        return byte if byte < 128 else byte - 128 + 128 * varint()

    def narrow() -> np.ndarray:
        return np.frombuffer(take(count), "u1").astype(int)

    def wide() -> np.ndarray:
        return narrow() + 256 * narrow()

    def signed() -> np.ndarray:
        zigzag = wide()
        return (zigzag >> 1) ^ -(zigzag & 1)

    carriers, airports, tails = names(2), names(3), np.append("NOTAIL", names(6))
    flights = pd.DataFrame(
        {
            "scheduled": np.cumsum([varint() for _ in range(count)]),
            "carrier": carriers[narrow()],
            "number": wide(),
            "origin": airports[narrow()],
            "destination": airports[narrow()],
            "tail": tails[wide()],
            "block": wide(),
            "outcome": np.array(["Flown", "Diverted", "Cancelled"])[narrow()],
            "departure_delay": signed(),
        }
    )
    return flights.assign(arrival_delay=(flights.departure_delay + signed()).where(flights.outcome == "Flown", 0))

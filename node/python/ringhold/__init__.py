"""Sends messages to the actors of a Ringhold cluster, and reads their states.

with ringhold.connect("127.0.0.1:7420", data_dir="ringhold-data") as cluster:
    account = cluster.actors("account")
    print(account["alice"].ask("Deposit", cents=500))
"""

from . import _search_path as _search_path  # isort: skip
from . import _scalars as _scalars  # for the native module
from . import admin, aio, testing
from ._actors import Actor, Actors, ClassActors
from ._batch import hashed
from ._build import build
from ._changes import Change, Changes
from ._cluster import Cluster, connect
from ._declare import LATER, Asker, AtMost, Timer, i8, i16, i32, record, u8, u16, u32, u64
from ._events import Consumer, Event, EventBatch, Gap
from ._frames import column
from ._native import __version__
from ._nodes import LocalCluster, start
from ._processes import Node
from ._producers import Producer
from ._replies import Replies
from ._tables import Snapshot, Table
from ._values import ActorId
from .admin import Admin
from .errors import (
    Deadline,
    Denied,
    Error,
    Fault,
    MessageError,
    NoActor,
    Overloaded,
    SourceError,
    UnknownType,
    Unreachable,
)

__all__ = [
    "LATER",
    "Actor",
    "ActorId",
    "Actors",
    "Admin",
    "Asker",
    "AtMost",
    "Change",
    "Changes",
    "ClassActors",
    "Cluster",
    "Consumer",
    "Deadline",
    "Denied",
    "Error",
    "Event",
    "EventBatch",
    "Fault",
    "Gap",
    "LocalCluster",
    "MessageError",
    "NoActor",
    "Node",
    "Overloaded",
    "Producer",
    "Replies",
    "Snapshot",
    "SourceError",
    "Table",
    "Timer",
    "UnknownType",
    "Unreachable",
    "__version__",
    "admin",
    "aio",
    "build",
    "column",
    "connect",
    "hashed",
    "i8",
    "i16",
    "i32",
    "record",
    "start",
    "testing",
    "u8",
    "u16",
    "u32",
    "u64",
]

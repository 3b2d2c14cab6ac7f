"""Manages a cluster: `cluster.admin`.

Results are dicts and lists with the fields that the command line prints with `--json`. Nothing asks for confirmation.
Reading requires the role `observe`, and changing requires `operate`.
"""

from __future__ import annotations

from collections.abc import Awaitable, Iterable
from typing import Any, Literal, NotRequired, Protocol, TypedDict, TypeVar

from . import _native
from ._connect import Folder
from ._schema.classes import type_name

Role = Literal["observe", "use", "operate"]
_T = TypeVar("_T")


class ProducerInfo(TypedDict):
    """A named producer. `active_us` is when it was last opened or advanced, in microseconds since 1970."""

    name: str
    position: int
    active_us: int


class ConsumerInfo(TypedDict):
    """A consumer of events. `lag_us` is the age of the oldest event that it has not acknowledged.

    `partial` is true if some shards could not be counted, and `ready` is false until it was opened successfully.
    """

    type: str
    name: str
    opened_us: int
    ready: bool
    unacknowledged: int
    lag_us: int
    partial: bool


class Member(TypedDict):
    """A node. `heard_ms` is the time since the leader last heard from it."""

    number: int
    id: str
    name: str
    address: str
    zone: str
    release: str
    role: Literal["joining", "learner", "voter", "leader"]
    draining: bool
    heard_ms: int | None
    devices: int
    shards: int


class Status(TypedDict):
    """The cluster, as the node `asked` knows it."""

    name: str
    id: str
    asked: int
    leader: int | None
    term: int
    agreed: bool
    why_not: str
    last_log: int
    applied: int
    snapshot: int
    shards: int
    nodes: list[Member]
    devices: list[dict[str, Any]]
    types: list[dict[str, Any]]
    settings: list[dict[str, str]]


class Drained(TypedDict):
    """A node after `drain`. `left` describes the failures that the cluster still tolerates."""

    node: int
    draining: bool
    shards: int
    left: dict[str, Any]


class Rebalanced(TypedDict):
    """The completed moves. The rebalance is incomplete unless `obstacles` and `plans` are empty."""

    migrated: list[dict[str, int]]
    obstacles: list[Any]
    plans: list[dict[str, Any]]
    made_again: int


class Manifest(TypedDict):
    """The content of a backup's `backup.json`."""

    format: int
    cluster: dict[str, str]
    release: str
    at: str
    at_us: int
    hlc: int
    held_us: int
    state: dict[str, Any]
    types: list[dict[str, str]]
    devices: list[dict[str, Any]]


class Tenant(TypedDict):
    """`quota` and `uses` both have the keys `actors`, `memory_bytes` and `messages_per_s`."""

    name: str
    quota: dict[str, int | None]
    uses: dict[str, int]


class Tenants(TypedDict):
    """The usage excludes the `silent` nodes, which did not answer."""

    tenants: list[Tenant]
    silent: list[int]


class Certificate(TypedDict):
    """An issued certificate. `expires` is in UTC."""

    folder: str
    certificate: str
    serial: str
    expires: str


class Revoked(TypedDict):
    """A revoked certificate. `expires_s` is in seconds since the Unix epoch."""

    serial: str
    expires_s: int


class DeadLetters(TypedDict):
    """`matching` counts all matches, whatever the limit. The letters of `silent` nodes are missing."""

    matching: int
    letters: list[dict[str, Any]]
    silent: list[dict[str, Any]]


class LetterOutcome(TypedDict):
    """`left` counts, by reason, the letters that could not be sent and are still stored."""

    retried: NotRequired[int]
    dropped: NotRequired[int]
    matching: int
    not_kept: int
    left: dict[str, int]
    silent: list[dict[str, Any]]


class Admin:
    """The administration of a cluster, from `Cluster.admin`."""

    def __init__(self, native: _native.Admin) -> None:
        self._native = native

    def within(self, timeout: float) -> Admin:
        """Returns the same API with another timeout for each request, in seconds."""
        return Admin(self._native.within(timeout))

    def status(self) -> Status:
        """Returns the leader, nodes, devices and settings. Without a quorum, `agreed` is false."""
        return self._native.status().wait()

    def nodes(self) -> list[Member]:
        """Returns the members of the cluster."""
        return self._native.nodes().wait()

    def drain(self, node: int | str, *, undo: bool = False) -> Drained:
        """Marks a node, by number or name, to receive no more shards. The next rebalance moves its shards away."""
        return self._native.drain(str(node), undo).wait()

    def remove_node(self, node: int | str) -> None:
        """Removes a node that owns no shards. It can return only as a new node."""
        self._native.remove_node(str(node)).wait()

    def plan(self) -> list[dict[str, Any]]:
        """Returns the moves that `rebalance` would make now."""
        return self._native.plan().wait()

    def rebalance(self) -> Rebalanced:
        """Moves shards until each device has its share, however long that takes."""
        return self._native.rebalance().wait()

    def backup(self, directory: Folder) -> Manifest:
        """Backs up all actors, as of one moment, into a local directory that is absent or empty."""
        return self._native.backup(directory).wait()

    def settings(self) -> dict[str, str]:
        """Returns the value of each setting."""
        return self._native.settings().wait()

    def set_settings(self, **values: str | int) -> None:
        """Changes settings. If any value is invalid, none is changed."""
        self._native.set_settings({name: str(value) for name, value in values.items()}).wait()

    def tenants(self) -> Tenants:
        """Returns the tenants with their quotas and usage."""
        return self._native.tenants().wait()

    def set_tenant(
        self,
        name: str,
        *,
        actors: int | None = None,
        memory_bytes: int | None = None,
        messages_per_s: int | None = None,
    ) -> None:
        """Adds a tenant, or replaces its whole quota. `None` is unlimited."""
        self._native.set_tenant(name, actors, memory_bytes, messages_per_s).wait()

    def remove_tenant(self, name: str) -> None:
        """Removes a tenant that has no actors, and drops its dead letters."""
        self._native.remove_tenant(name).wait()

    def producers(self) -> list[ProducerInfo]:
        """Lists the named producers of your tenant. This requires the role `use`."""
        return self._native.producers().wait()

    def delete_producer(self, name: str) -> None:
        """Deletes a producer and fences its instance. Its name then starts at 0. This requires the role `use`."""
        self._native.delete_producer(name).wait()

    def consumers(self) -> list[ConsumerInfo]:
        """Lists the consumers of your tenant's events, with their lag."""
        return self._native.consumers().wait()

    def delete_consumer(self, actor_type: str | type, name: str) -> None:
        """Deletes a consumer with its unacknowledged events, and fences its instance. This requires the role `use`."""
        self._native.delete_consumer(type_name(actor_type), name).wait()

    def issue_certificate(
        self,
        directory: Folder,
        role: Role,
        *,
        tenant: str = "default",
        name: str | None = None,
        valid: float | None = None,
    ) -> Certificate:
        """Writes a key and a certificate for `connect(tls=directory)`, valid for `valid` seconds or ten years."""
        return self._native.issue_certificate(directory, role, tenant, name, valid).wait()

    def revoke(self, serial: str) -> None:
        """Revokes a certificate by its serial number, and closes its connections. This cannot be undone."""
        self._native.revoke(serial).wait()

    def revoked(self) -> list[Revoked]:
        """Returns the revoked certificates that have not expired."""
        return self._native.revoked().wait()

    def dead_letters(
        self,
        numbers: Iterable[int] | None = None,
        *,
        type: str | None = None,
        reason: str | None = None,
        limit: int = 20,
    ) -> DeadLetters:
        """Returns the newest dead letters of all nodes that match every given argument."""
        return self._native.dead_letters(_letters(numbers, type, reason, True), limit).wait()

    def retry_dead_letters(
        self,
        numbers: Iterable[int] | None = None,
        *,
        type: str | None = None,
        reason: str | None = None,
        all: bool = False,
    ) -> LetterOutcome:
        """Resends the matching dead letters as tells, oldest first."""
        return self._native.retry_dead_letters(_letters(numbers, type, reason, all)).wait()

    def drop_dead_letters(
        self,
        numbers: Iterable[int] | None = None,
        *,
        type: str | None = None,
        reason: str | None = None,
        all: bool = False,
    ) -> LetterOutcome:
        """Deletes the matching dead letters."""
        return self._native.drop_dead_letters(_letters(numbers, type, reason, all)).wait()


class _Run(Protocol):
    def __call__(self, call: _native.Call[_T], /) -> Awaitable[_T]: ...


class AsyncAdmin:
    """The methods of `Admin`, to be awaited. A change whose call is cancelled may still be made."""

    def __init__(self, native: _native.Admin, run: _Run) -> None:
        self._native = native
        self._run = run

    def within(self, timeout: float) -> AsyncAdmin:
        return AsyncAdmin(self._native.within(timeout), self._run)

    async def status(self) -> Status:
        return await self._run(self._native.status())

    async def nodes(self) -> list[Member]:
        return await self._run(self._native.nodes())

    async def drain(self, node: int | str, *, undo: bool = False) -> Drained:
        return await self._run(self._native.drain(str(node), undo))

    async def remove_node(self, node: int | str) -> None:
        await self._run(self._native.remove_node(str(node)))

    async def plan(self) -> list[dict[str, Any]]:
        return await self._run(self._native.plan())

    async def rebalance(self) -> Rebalanced:
        return await self._run(self._native.rebalance())

    async def backup(self, directory: Folder) -> Manifest:
        return await self._run(self._native.backup(directory))

    async def settings(self) -> dict[str, str]:
        return await self._run(self._native.settings())

    async def set_settings(self, **values: str | int) -> None:
        await self._run(self._native.set_settings({name: str(value) for name, value in values.items()}))

    async def tenants(self) -> Tenants:
        return await self._run(self._native.tenants())

    async def set_tenant(
        self,
        name: str,
        *,
        actors: int | None = None,
        memory_bytes: int | None = None,
        messages_per_s: int | None = None,
    ) -> None:
        await self._run(self._native.set_tenant(name, actors, memory_bytes, messages_per_s))

    async def remove_tenant(self, name: str) -> None:
        await self._run(self._native.remove_tenant(name))

    async def producers(self) -> list[ProducerInfo]:
        return await self._run(self._native.producers())

    async def delete_producer(self, name: str) -> None:
        await self._run(self._native.delete_producer(name))

    async def consumers(self) -> list[ConsumerInfo]:
        return await self._run(self._native.consumers())

    async def delete_consumer(self, actor_type: str | type, name: str) -> None:
        await self._run(self._native.delete_consumer(type_name(actor_type), name))

    async def issue_certificate(
        self,
        directory: Folder,
        role: Role,
        *,
        tenant: str = "default",
        name: str | None = None,
        valid: float | None = None,
    ) -> Certificate:
        return await self._run(self._native.issue_certificate(directory, role, tenant, name, valid))

    async def revoke(self, serial: str) -> None:
        await self._run(self._native.revoke(serial))

    async def revoked(self) -> list[Revoked]:
        return await self._run(self._native.revoked())

    async def dead_letters(
        self,
        numbers: Iterable[int] | None = None,
        *,
        type: str | None = None,
        reason: str | None = None,
        limit: int = 20,
    ) -> DeadLetters:
        return await self._run(self._native.dead_letters(_letters(numbers, type, reason, True), limit))

    async def retry_dead_letters(
        self,
        numbers: Iterable[int] | None = None,
        *,
        type: str | None = None,
        reason: str | None = None,
        all: bool = False,
    ) -> LetterOutcome:
        return await self._run(self._native.retry_dead_letters(_letters(numbers, type, reason, all)))

    async def drop_dead_letters(
        self,
        numbers: Iterable[int] | None = None,
        *,
        type: str | None = None,
        reason: str | None = None,
        all: bool = False,
    ) -> LetterOutcome:
        return await self._run(self._native.drop_dead_letters(_letters(numbers, type, reason, all)))


def _letters(
    numbers: Iterable[int] | None, to_type: str | None, reason: str | None, allow_all: bool
) -> tuple[list[int] | None, str | None, str | None]:
    if numbers is None and to_type is None and reason is None and not allow_all:
        raise ValueError("no dead letters were selected: pass their numbers, type=, reason= or all=True")
    return None if numbers is None else list(numbers), to_type, reason

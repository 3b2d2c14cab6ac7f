"""Makes the last messages durable when the process ends: at exit, on SIGTERM, and when uvicorn shuts down."""

import asyncio
import atexit
import contextlib
import functools
import os
import signal
import sys
import threading
from collections.abc import Callable
from types import FrameType
from typing import Any

from . import _native

after_closing: list[Callable[[], None]] = []
"""These run at exit, after all connections are closed."""


def install() -> None:
    """Installs the hooks that depend on how the program runs. Each connection calls this."""
    _close_at_exit_of_worker(os.getpid())
    if threading.current_thread() is threading.main_thread() and signal.getsignal(signal.SIGTERM) == signal.SIG_DFL:
        signal.signal(signal.SIGTERM, _terminate)
    if server := getattr(sys.modules.get("uvicorn.server"), "Server", None):
        _flush_after_shutdown(server)


def _flush_all(close: bool) -> bool:
    """Returns whether all messages are durable."""
    call = _native.flush_all(close)
    failures = call.wait() if call else []
    action = "closing" if close else "flushing"
    for failure in failures:
        print(f"ringhold: a cluster was left open, and {action} it failed: {failure}", file=sys.stderr, flush=True)
    return not failures


def _close_all() -> None:
    is_durable = False
    try:
        is_durable = _flush_all(close=True)
    finally:
        if not is_durable:
            _native.fail_at_exit()
        for action in after_closing:
            action()


class _LastExitHook:
    """Closes the connections after all other `atexit` hooks, which may still send messages.

    Hooks run in reverse order of registration, so no hook can be sure to run last. But `atexit` releases them only when
    all have run.
    """

    is_exiting = False

    def __call__(self) -> None:
        self.is_exiting = True

    def __del__(self) -> None:
        if self.is_exiting:
            _close_all()


atexit.register(_LastExitHook())


@functools.cache
def _close_at_exit_of_worker(_pid: int) -> None:
    """The children of `multiprocessing` exit without `atexit`."""
    if (multiprocessing := sys.modules.get("multiprocessing")) and multiprocessing.parent_process():
        multiprocessing.util.Finalize(None, _close_in_worker, (multiprocessing,), exitpriority=0)


def _close_in_worker(multiprocessing: Any) -> None:
    if not _flush_all(close=True):
        # The other finalizers run first, because they may still have to send the worker's results.
        multiprocessing.util.Finalize(None, _fail_worker, exitpriority=-sys.maxsize)


def _fail_worker() -> None:
    with contextlib.suppress(AttributeError, OSError, ValueError):
        sys.stdout.flush()
    os._exit(_native.FAILED_AT_EXIT)


def _terminate(number: int, _frame: FrameType | None) -> None:
    """Flushes, and then ends the process as the signal would have. A second signal ends it at once."""
    signal.signal(number, signal.SIG_DFL)
    try:
        _flush_all(close=False)
    finally:
        signal.raise_signal(number)


def _restore_default_handler() -> None:
    """A forked child has no connections, and should not depend on running Python code to end."""
    if signal.getsignal(signal.SIGTERM) is _terminate:
        signal.signal(signal.SIGTERM, signal.SIG_DFL)


os.register_at_fork(after_in_child=_restore_default_handler)


@functools.cache
def _flush_after_shutdown(server: Any) -> None:
    """Extends uvicorn's `Server.shutdown`.

    uvicorn installs its signal handler before it loads the application. After shutting down, it restores the default
    handler and raises the signal again, so neither `_terminate` nor `atexit` would run.
    """
    shutdown = server.shutdown

    @functools.wraps(shutdown)
    async def shutdown_and_flush(*arguments: Any, **keywords: Any) -> None:
        try:
            await shutdown(*arguments, **keywords)
        finally:
            await asyncio.to_thread(_flush_all, False)

    server.shutdown = shutdown_and_flush

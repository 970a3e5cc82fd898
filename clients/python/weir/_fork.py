"""Keeps clients usable in both processes after a fork.

gRPC survives a fork only if no thread is in a call. So the streams that a client keeps open by
itself are closed before, and reopened when they are needed.
"""

from __future__ import annotations

import os
import sys
import threading
import time
import traceback
import weakref

# Seconds for which a fork waits until the threads of gRPC have left the closed streams.
_QUIET_WITHIN = 1.0
_INTERVAL = 0.02


class ProcessLock:
    """A lock that each process creates at its first use. gunicorn applies gevent's patches only after the fork."""

    def __init__(self) -> None:
        self._locks: dict[int, threading.RLock] = {}

    def __enter__(self) -> None:
        # It is reentrant, because a finalizer may end a call while it is held.
        self._locks.setdefault(os.getpid(), threading.RLock()).acquire()

    def __exit__(self, *_exception: object) -> None:
        self._locks[os.getpid()].release()


class ForkAware:
    def before_fork(self) -> bool:
        """Returns True if it has closed a stream."""
        return False

    def after_fork_in_parent(self) -> None:
        pass

    def after_fork_in_child(self) -> None:
        """The child has no thread of the parent, and its locks may be held."""


# Unlike a WeakSet, it can be copied while another thread adds to it.
_watchers: set[weakref.ref[ForkAware]] = set()


def watch_forks(watcher: ForkAware) -> None:
    _watchers.add(weakref.ref(watcher, _watchers.discard))


def _living() -> list[ForkAware]:
    return [watcher for reference in _watchers.copy() if (watcher := reference())]


def _is_grpc_busy() -> bool:
    """gRPC offers no way to wait for its threads."""
    frames = (frame for top in sys._current_frames().values() for frame, _ in traceback.walk_stack(top))
    return any(frame.f_globals.get("__name__") == "grpc._channel" for frame in frames)


def _before() -> None:
    closed = [watcher.before_fork() for watcher in _living()]
    if any(closed):
        end = time.monotonic() + _QUIET_WITHIN
        while _is_grpc_busy() and time.monotonic() < end:
            time.sleep(_INTERVAL)
        time.sleep(_INTERVAL)  # for the threads of its core


def _in_parent() -> None:
    for watcher in _living():
        watcher.after_fork_in_parent()


def _in_child() -> None:
    for watcher in _living():
        watcher.after_fork_in_child()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(before=_before, after_in_parent=_in_parent, after_in_child=_in_child)

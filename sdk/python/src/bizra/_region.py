"""Finds the region of a client. No setting that is present is ever passed over for another one."""

import contextlib
import json
import os
import subprocess
import threading
from collections.abc import Sequence
from pathlib import Path
from typing import IO, cast

from ._canonical import Object, need
from ._guard import INVITATION, find_program, guard

_NODE = "BIZRA_NODE"
_CLOSE_SECONDS = 10


def node_urls(nodes: str | Sequence[str] | None) -> list[str]:
    """Returns the given URLs, else those in $BIZRA_NODE, else the socket of `bizra up`. Raises ValueError."""
    source = "nodes"
    if nodes is None:
        source, nodes = _NODE, os.environ.get(_NODE)
    if nodes is None:
        socket = Path(os.environ.get("BIZRA_HOME") or Path.home() / ".bizra", "node.sock")
        if not socket.exists():  # release 0.1.0 may have created a home in a directory named ~
            socket = socket.expanduser()
        socket = socket.absolute()
        need(
            socket.exists(),
            f"no region is configured: set {INVITATION} to a code from `bizra invite agent`, "
            f"set {_NODE} to the URL of a node, or run `bizra up`",
        )
        return [f"unix://{socket}"]

    urls = [url.strip() for url in (nodes.split(",") if isinstance(nodes, str) else nodes)]
    valid = urls and all(url.startswith(("http://", "https://", "unix:///")) for url in urls)
    need(valid, f"{source} is empty or not a URL: expected a URL like https://eu1.example.org:8420 or unix:///path/to/socket")
    return urls


class Relay:
    """The child process `bizra-guard --connect`. It joins with the invitation, and serves the region on a Unix socket."""

    def __init__(self) -> None:
        line = os.environ[INVITATION]
        if line.startswith("withheld-"):  # the guard of this process has taken the line out of the environment
            line = guard.secret.get(INVITATION, line)

        self._line, self._lock = line, threading.Lock()
        self._process: subprocess.Popen[bytes] | None = None
        self._greeting = Object()

    def greeting(self) -> Object | None:
        """Returns `node`, `key` and `agent_id` while the child runs."""
        running = self._process and self._process.poll() is None
        return self._greeting if running else None

    def start(self) -> Object:
        """Returns the greeting, or a problem document if the child cannot join. It blocks."""
        with self._lock:
            if greeting := self.greeting():
                return greeting
            self._stop()

            # In a session of its own, the child survives Ctrl-C. It ends with its input.
            command, pipe = [*(guard.command or find_program()), "--connect"], subprocess.PIPE
            env = os.environ | {INVITATION: self._line}
            process = subprocess.Popen(command, stdin=pipe, stdout=pipe, env=env, start_new_session=True)

            first: Object = {"detail": f"{command[0]} did not connect: see stderr, and check that it is up to date"}
            with cast(IO[bytes], process.stdout) as output, contextlib.suppress(ValueError):
                first = json.loads(output.readline())

            if "node" in first:
                self._greeting, self._process = first, process
            else:
                _end(process)
            return first

    def close(self) -> None:
        """Ends the child, which releases the lease. It blocks."""
        with self._lock:
            self._stop()

    def _stop(self) -> None:
        process, self._process = self._process, None
        if process:
            _end(process)


def _end(process: subprocess.Popen[bytes]) -> None:
    cast(IO[bytes], process.stdin).close()
    with contextlib.suppress(subprocess.TimeoutExpired):  # a forked process still has the pipe
        process.wait(_CLOSE_SECONDS)

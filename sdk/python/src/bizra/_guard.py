"""The child process `bizra guard`. All threads and event loops of a process share one."""

import atexit
import contextlib
import hashlib
import itertools
import json
import os
import selectors
import shutil
import subprocess
import threading
import time
from collections.abc import Mapping, Sequence
from concurrent import futures
from concurrent.futures import Future
from typing import IO, Any, cast

Message = dict[str, Any]

INVITATION = "BIZRA_INVITATION"
PROMPTS_MAX = 10_000  # that wait for a child, and that a child is known to have


def withheld(variables: Mapping[str, str]) -> dict[str, str]:
    """Returns the value that subprocesses receive instead of the invitation. A nested guard uses it to find this agent."""
    line = variables.get(INVITATION, "").strip()
    if not line.startswith("bz1"):
        return {}
    return {INVITATION: "withheld-" + hashlib.sha256(os.fsencode(line)).hexdigest()[:16]}


class Child:
    """A guard subprocess. Only `close` blocks, so the other methods are safe to call from an event loop."""

    def __init__(self, command: Sequence[str], timeout: float, env: Mapping[str, str]) -> None:
        # In a session of its own, the child survives Ctrl-C and can submit the last records.
        pipe = subprocess.PIPE
        self.process = subprocess.Popen(command, stdin=pipe, stdout=pipe, bufsize=0, env=env, start_new_session=True)
        self.input, self.timeout = cast(IO[bytes], self.process.stdin), timeout
        os.set_blocking(self.input.fileno(), False)
        self.lock = threading.RLock()  # the garbage collector may finish a generator's call while the lock is held
        self.unsent = bytearray()  # at most two lines for each call in progress, because a call waits for its answer
        self.waiting: dict[int, Future[Message]] = {}
        self.ids = itertools.count(1)
        self.fault = ""
        self.prompts: set[int] = set()  # hashes of those that it has got
        threading.Thread(target=self._read, name="bizra guard", daemon=True).start()

    def ask(self, request: Message) -> Future[Message]:
        answer: Future[Message] = Future()
        answer.set_running_or_notify_cancel()  # a caller that gives up must not cancel it under the reader
        with self.lock:
            if self.fault:
                raise ConnectionError(self.fault)
            number = next(self.ids)
            self.waiting[number] = answer
        self.send({"id": number, **request})
        return answer

    def send(self, request: Message) -> None:
        line = json.dumps(request, ensure_ascii=False, allow_nan=False, separators=(",", ":")).encode(errors="replace") + b"\n"
        with self.lock:
            idle = not self.unsent
            self.unsent += line
            if idle and self._write():
                threading.Thread(target=self._write_rest, daemon=False).start()  # Python waits for it at exit

    def send_prompt(self, request: Message) -> None:
        """Sends each prompt once a day, because frameworks repeat the history, and the guard forgets idle conversations."""
        if len(self.prompts) > PROMPTS_MAX:
            self.prompts.clear()

        key = hash((*request.values(), time.gmtime().tm_yday))
        if key not in self.prompts:
            self.send(request)
            self.prompts.add(key)

    def _write(self) -> bool:
        """Writes what fits into the pipe, and reports whether more is left."""
        with self.lock:
            try:
                del self.unsent[: self.input.write(self.unsent) or 0]
            except (OSError, ValueError):
                self.unsent.clear()  # the child is gone, which the reader reports
            return bool(self.unsent)

    def _write_rest(self) -> None:
        with contextlib.suppress(OSError, ValueError), selectors.DefaultSelector() as pipe:
            pipe.register(self.input, selectors.EVENT_WRITE)
            while self._write():
                if not pipe.select(self.timeout):
                    self.give_up()

    def _read(self) -> None:
        with cast(IO[bytes], self.process.stdout) as output, open(output.fileno(), "rb", closefd=False) as lines:
            try:
                for line in lines:
                    answer = json.loads(line)
                    if waiter := self.waiting.pop(answer.get("id"), None):
                        waiter.set_result(answer)
                self.stop("the guard stopped")
            except Exception:
                self.stop("the guard's response is unreadable")
        self.process.wait()

    def give_up(self) -> str:
        return self.stop(f"the guard did not respond within {self.timeout:g} seconds")

    def stop(self, fault: str) -> str:
        """Fails all pending calls and returns the first error. The next call starts a new child."""
        with self.lock:
            self.fault = self.fault or fault
            self.process.kill()
            self.input.close()
            while self.waiting:
                self.waiting.popitem()[1].set_exception(ConnectionError(self.fault))
        return self.fault

    def close(self) -> None:
        """Lets the child end its sessions and submit its records."""
        self._write_rest()
        with self.lock:
            self.input.close()
        with contextlib.suppress(subprocess.TimeoutExpired):  # then it goes on alone
            self.process.wait(self.timeout)


class Guard:
    """The settings, the default session and the child of this process."""

    def __init__(self) -> None:
        self.agent, self.timeout = "python", 30.0
        self.command: Sequence[str] = ()
        self.local = False
        self.secret: dict[str, str] = {}  # the invitation, which only the guard gets
        self.running: Child | None = None
        self.reset()

    def reset(self) -> None:
        if self.running:
            self.running.input.close()  # after a fork, this copy would keep the parent's child from ending
        self.running, self.lock, self.session = None, threading.RLock(), os.urandom(16).hex()
        # The prompts that wait for a child. Their lock is never held while a child starts, so an event loop may take it.
        self.prompts: dict[int, Message] = {}
        self.prompts_lock = threading.RLock()

    def child(self) -> Child:
        """Returns the child, blocking if it must be started."""
        with self.lock:
            if self.running and not self.running.fault:
                return self.running

            if replacement := withheld(os.environ):
                self.secret = {INVITATION: os.environ[INVITATION]}
                os.environ.update(replacement)
            command = list(self.command or find_program())
            if self.local:
                command.append("--local")
            child = Child(command, self.timeout, os.environ | self.secret)

            with self.prompts_lock:
                for request in self.prompts.values():
                    child.send_prompt(request)
                self.prompts.clear()
                self.running = child
            return child

    def prompt(self, request: Message) -> None:
        """Sends a prompt, or queues it until a call starts the child. Doesn't block."""
        with self.prompts_lock:
            child = self.running
            if child and not child.fault:
                child.send_prompt(request)
                return

            self.prompts[hash(tuple(request.values()))] = request
            if len(self.prompts) > PROMPTS_MAX:
                del self.prompts[next(iter(self.prompts))]

    def ask(self, request: Message) -> Message:
        """Sends a request and blocks until the response arrives."""
        child = self.child()
        try:
            return child.ask(request).result(child.timeout)
        except futures.TimeoutError:
            raise ConnectionError(child.give_up()) from None

    def mask(self, text: str) -> str:
        """Returns the text with secrets masked. Blocks."""
        answer = self.ask({"op": "mask", "text": text})
        if answer.get("decision") != "masked":
            raise ValueError(f"the guard did not mask the text, so it was not stored: {answer.get('reason')}")
        return str(answer["text"])

    def close(self) -> None:
        with self.lock:
            child, self.running = self.running, None
        if child:
            child.close()


def find_program() -> list[str]:
    packaged = os.path.join(os.path.dirname(__file__), "bin", "bizra-guard")
    if path := os.environ.get("BIZRA_GUARD") or shutil.which(packaged) or shutil.which("bizra-guard"):
        return [os.path.expanduser(path)]
    if path := shutil.which("bizra"):
        return [path, "guard"]
    raise FileNotFoundError("neither bizra-guard nor bizra is in PATH: run `make install` in a clone, or set BIZRA_GUARD")


def configure(
    *, agent: str | None = None, command: Sequence[str] | None = None, timeout: float | None = None, local: bool | None = None
) -> None:
    """Configures bizra for this process. Call it before the first tool runs.

    `agent` is the agent name in the audit log (default "python"), `command` starts the guard, and `timeout` is the
    response timeout in seconds (default 30).
    With `local=True`, calls run under the default rules even if bizra hasn't been set up on this machine, and `bizra up`
    imports the audit log later. Local mode never overrides an existing setup or invitation.
    """
    if not isinstance(local, bool | None):  # the text "false" from a variable would count as true
        raise TypeError(f"local must be True or False, not {local!r}")

    guard.close()
    guard.agent, guard.timeout = agent or guard.agent, timeout or guard.timeout
    guard.command = guard.command if command is None else command
    guard.local = guard.local if local is None else local


guard = Guard()
atexit.register(guard.close)
os.register_at_fork(after_in_child=guard.reset)

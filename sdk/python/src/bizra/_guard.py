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
    """Returns what other programs get in place of an invitation. A guard among them finds this agent by it."""
    line = variables.get(INVITATION, "").strip()
    if not line.startswith("bz1"):
        return {}
    return {INVITATION: "withheld-" + hashlib.sha256(os.fsencode(line)).hexdigest()[:16]}


class Child:
    """One run of the program. No method but `close` waits for it, so an event loop may call them."""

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
                self.stop("the guard's answer is unreadable")
        self.process.wait()

    def give_up(self) -> str:
        return self.stop(f"the guard did not answer within {self.timeout:g} seconds")

    def stop(self, fault: str) -> str:
        """Fails the calls that wait, and returns the first fault. The next call starts another child."""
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
        """Returns the child. It blocks if it must start one."""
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
        """Sends a prompt, or keeps it until a call starts the child. It does not block."""
        with self.prompts_lock:
            child = self.running
            if child and not child.fault:
                child.send_prompt(request)
                return

            self.prompts[hash(tuple(request.values()))] = request
            if len(self.prompts) > PROMPTS_MAX:
                del self.prompts[next(iter(self.prompts))]

    def ask(self, request: Message) -> Message:
        """Returns the answer to a request. It blocks."""
        child = self.child()
        try:
            return child.ask(request).result(child.timeout)
        except futures.TimeoutError:
            raise ConnectionError(child.give_up()) from None

    def mask(self, text: str) -> str:
        """Returns a text without its secrets. It blocks."""
        answer = self.ask({"op": "mask", "text": text})
        if answer.get("decision") != "masked":
            raise ValueError(f"the guard did not mask the text, so it is not stored: {answer.get('reason')}")
        return str(answer["text"])

    def close(self) -> None:
        with self.lock:
            child, self.running = self.running, None
        if child:
            child.close()


def find_program() -> list[str]:
    packaged = os.path.join(os.path.dirname(__file__), "bin", "bizra-guard")
    if path := os.environ.get("BIZRA_GUARD") or shutil.which(packaged) or shutil.which("bizra-guard"):
        return [path]
    if path := shutil.which("bizra"):
        return [path, "guard"]
    raise FileNotFoundError("neither bizra-guard nor bizra is on the PATH: run `make install` in a clone, or set BIZRA_GUARD")


def configure(
    *, agent: str | None = None, command: Sequence[str] | None = None, timeout: float | None = None, local: bool | None = None
) -> None:
    """Changes the settings of this process. Call it before the first tool runs.

    `agent` is the name in the record ("python"), `command` starts the guard, and `timeout` limits the seconds for an answer (30).
    With `local=True`, calls run even if bizra was never set up on this machine: the default rules decide, and `bizra up`
    takes the record over later. It never overrides a setup or an invitation.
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

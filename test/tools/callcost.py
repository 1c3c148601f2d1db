#!/usr/bin/env python3
"""Prints what one trivial tool call costs: CPU time, bytes written and, if strace is installed, system calls.

usage: [PAUSE=SECONDS] callcost.py PROGRAMS [CALLS]

PROGRAMS is a directory with bizra, bizra-guard and bizra-hook, so the script can compare two commits. It needs Linux.
It measures a container's guard with a declared read, and the service of `bizra up` with `git status`. That service
includes its voter. The calls are 100 ms apart, unless PAUSE has another number of seconds.
"""

import collections
import contextlib
import json
import os
import pathlib
import re
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time

PAUSE = float(os.environ.get("PAUSE", "0.1"))
WARM_UP = 30  # calls; a home's files must be 2 s old before calls share what was read from them
SYSCALLS = {"openat": "opens", "newfstatat": "stats", "fstat": "stats", "fsync": "syncs", "fdatasync": "syncs"}


def usage(pid):
    """Returns the CPU time of a process in ms, and the KiB that it has written to storage."""
    nanos = sum(int(task.read_text().split()[0]) for task in pathlib.Path(f"/proc/{pid}/task").glob("*/schedstat"))
    written = re.search(r"^write_bytes: (\d+)", pathlib.Path(f"/proc/{pid}/io").read_text(), re.MULTILINE)
    return nanos / 1e6, int(written[1]) / 1024


def repeat(call, numbers):
    for number in numbers:
        call(number)
        time.sleep(PAUSE)


def count_syscalls(pid, call, numbers):
    """Returns the system calls of each kind for one call. strace slows the process down, so this is a run of its own."""
    counts = collections.Counter()
    if not shutil.which("strace"):
        return counts

    tracer = subprocess.Popen(["strace", "-fc", "-p", str(pid)], stderr=subprocess.PIPE, text=True)
    tracer.stderr.readline()  # it has attached
    repeat(call, numbers)
    tracer.send_signal(signal.SIGINT)

    for columns in map(str.split, tracer.communicate()[1].splitlines()):
        if columns and columns[-1] in SYSCALLS:
            counts[SYSCALLS[columns[-1]]] += int(columns[3]) / len(numbers)
    return counts


def measure(name, pid, call, calls):
    repeat(call, range(WARM_UP))
    before = usage(pid)
    repeat(call, range(WARM_UP, WARM_UP + calls))
    millis, kibibytes = ((after - first) / calls for after, first in zip(usage(pid), before))

    counts = count_syscalls(pid, call, range(WARM_UP + calls, 2 * WARM_UP + calls))
    syscalls = "".join(f", {count:.0f} {kind}" for kind, count in sorted(counts.items()))
    print(f"{name}: {millis:.2f} ms of CPU time, {kibibytes:.0f} KiB written{syscalls}", flush=True)


class User:
    """A user with a temporary home directory, and a project in it."""

    def __init__(self, programs, home):
        self.programs = programs
        self.options = {"cwd": home, "env": {"HOME": home, "TMPDIR": home, "PATH": "/usr/bin:/bin"}, "text": True}
        self.project = f"{home}/project"
        subprocess.run(["git", "init", "--quiet", self.project], check=True)

    def run(self, program, *args, stdin=""):
        command = [self.programs / program, *args]
        done = subprocess.run(command, input=stdin, capture_output=True, check=False, **self.options)
        if done.returncode != 0:
            sys.exit(f"{program} {args[0]} failed: {done.stderr}")
        return done.stdout

    @contextlib.contextmanager
    def start(self, program, *args):
        command = [self.programs / program, *args]
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, **self.options) as process:
            try:
                yield process
            finally:
                process.terminate()


def free_address():
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return f"127.0.0.1:{listener.getsockname()[1]}"


def measure_container(user, calls):
    address = free_address()
    with user.start("bizra", "dev", "--regions", "1", "--voters", "1", "--http", address) as region:
        next(line for line in region.stdout if address in line)
        as_operator = ["--node", f"http://{address}", "--operator-key", ".bizra-dev/operators/a.key"]
        invitation = user.run("bizra", "invite", "agent", "--name", "bot", *as_operator)
        user.options["env"]["BIZRA_INVITATION"] = re.search(r"bz1\S+", invitation)[0]

        with user.start("bizra-guard") as guard:

            def call(number):
                ids = {"session": "s", "call": str(number)}
                read = {"tool": "get_order", "input": {"order": f"A-{number}"}, "declared": {"does": "reads"}}
                begin = {"id": number, "op": "begin", "dir": user.project} | ids | read
                print(json.dumps(begin), file=guard.stdin, flush=True)

                answer = json.loads(guard.stdout.readline())
                if answer["decision"] != "allow" or "warning" in answer:
                    sys.exit(f"the guard answers {answer}, want allow")
                print(json.dumps({"op": "finish", "output": "shipped"} | ids), file=guard.stdin, flush=True)

            measure("a container's guard, declared read", guard.pid, call, calls)
            guard.communicate()


def measure_service(user, calls):
    def call(number):
        event = {"session_id": "s", "cwd": user.project, "tool_name": "Bash", "tool_use_id": f"toolu_{number}"}
        event["tool_input"] = {"command": "git status"}
        result = {"tool_response": {"stdout": f"On branch fix-{number}\nnothing to commit", "stderr": ""}}

        for fields in {"hook_event_name": "PreToolUse"}, {"hook_event_name": "PostToolUse"} | result:
            user.run("bizra-hook", "--cli", "claude", stdin=json.dumps(event | fields))

    user.run("bizra", "up", "--yes")
    try:
        pid = json.loads(user.run("bizra", "status", "--json"))["pid"]
        measure("the service with its voter, git status", pid, call, calls)
    finally:
        user.run("bizra", "down", "--yes")


if len(sys.argv) not in (2, 3):
    sys.exit(__doc__)

for scenario in measure_container, measure_service:
    with tempfile.TemporaryDirectory() as directory:
        scenario(User(pathlib.Path(sys.argv[1]).resolve(), directory), int(sys.argv[2]) if sys.argv[2:] else 200)

"""Follows docs/cluster/submit.md and the pages for other languages, word for word, against one closed region.

Each program runs as on another host: with an empty home, no login, and only the variables that the page names.
"""

import json
import os
import re
import shutil
import subprocess
import sys
import tempfile
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass
from datetime import UTC, datetime
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

import httpx
import pytest

CLONE = Path(__file__).resolve().parents[2]
GUIDE = (CLONE / "docs/cluster/submit.md").read_text()
HTTP = (CLONE / "docs/reference/http.md").read_text()
ENVELOPE = (CLONE / "docs/spec/envelope.md").read_text()
LANGUAGES = ["Python", "TypeScript", "Go"]
NODE = subprocess.check_output(["node", "--print", "process.execPath"], text=True).strip()  # a wrapper would need the home

Ran = subprocess.CompletedProcess[str]
Programs = dict[str, list[str | Path]]  # a command for each language


def block(page: str, heading: str, language: str) -> str:
    return page.split(f"# {heading}\n")[1].split(f"```{language}\n")[1].split("```")[0]


def run(folder: Path, *command: str | Path, **variables: str) -> Ran:
    """Runs a command as a user whose home is the folder."""
    env = {"HOME": str(folder), "TMPDIR": str(folder), "PATH": os.environ["PATH"], "PYTHONPATH": str(CLONE / "sdk/python/src")}
    return subprocess.run(command, cwd=folder, env=env | variables, capture_output=True, text=True, stdin=subprocess.DEVNULL)


def output(ran: Ran) -> str:
    assert ran.returncode == 0, f"{ran.args} failed:\n{ran.stdout}{ran.stderr}"
    return ran.stdout


@dataclass
class Region:
    home: Path  # of its operator
    url: str
    process: subprocess.Popen[str]

    def operator(self, script: str) -> str:
        return output(run(self.home, "sh", "-ec", script, BIZRA_PASSPHRASE="correct horse battery staple"))

    def invite(self, command: str) -> str:
        return re.findall(r"bz1\w{50,}", self.operator(command))[0]


@contextmanager
def closed_region() -> Iterator[Region]:
    with tempfile.TemporaryDirectory(dir="/tmp") as server, tempfile.TemporaryDirectory(dir="/tmp") as home:  # short for sockets
        command = ["bizra", "node", "--init", "acme/eu", "--listen", "/ip4/127.0.0.1/tcp/0", "--http", "127.0.0.1:0"]
        env = {"HOME": server, "PATH": os.environ["PATH"]}
        with subprocess.Popen(command, env=env, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as process:

            def printed(pattern: str) -> str:
                return next(match[0] for line in process.stdout or [] if (match := re.search(pattern, line)))

            try:
                region = Region(Path(home), "", process)
                region.operator("bizra login " + printed(r"bz1\w{50,}"))
                region.url = printed(r"http://127\.0\.0\.1:\d+")
                threading.Thread(target=list, args=(process.stdout,), daemon=True).start()  # a full pipe would stop the node
                yield region
            finally:
                process.kill()


@pytest.fixture(scope="module")
def region() -> Iterator[Region]:
    with closed_region() as started:
        assert httpx.get(started.url + "/v1/agents").status_code == 401, "the region is not closed"
        yield started


@dataclass
class Decoy:
    url: str
    requests: list[str]


@pytest.fixture
def decoy() -> Iterator[Decoy]:
    """A server that no client may ask. Paths below /moved redirect to it."""
    requests: list[str] = []

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            if not self.path.startswith("/moved/"):
                requests.append(self.path)
            self.send_response(307)
            self.send_header("Location", "/elsewhere")
            self.end_headers()

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        yield Decoy(f"http://127.0.0.1:{server.server_port}", requests)
        server.shutdown()
    assert not requests


def build(folder: Path, own_key: bool) -> Programs:
    """Returns the command for each program of the guide. With own_key, it applies the guide's table."""
    sources = {name: block(GUIDE, name, kind) for name, kind in zip(LANGUAGES, ["python", "js", "go"], strict=True)}
    if own_key:
        for name, plain in zip(LANGUAGES, ["Client()", "new Client()", "connect.ClientOptions{}"], strict=True):
            ((imports, client),) = re.findall(rf"^\| {name} \| `(.+)` \| `(.+)` \|$", GUIDE, re.MULTILINE)
            first, rest = sources[name].replace(plain, client).split("\n", 1)
            sources[name] = f"{first}\n{imports}\n{rest}"

    for name, file in zip(LANGUAGES, ["main.py", "main.mjs", "main.go"], strict=True):
        (folder / file).write_text(sources[name])
    (folder / "node_modules").mkdir()
    (folder / "node_modules/bizra").symlink_to(CLONE / "sdk/typescript")
    subprocess.run(["go", "build", "-ldflags=-s -w", "-o", folder / "main", folder / "main.go"], cwd=CLONE, check=True)
    return {"Python": [sys.executable, folder / "main.py"], "TypeScript": [NODE, folder / "main.mjs"], "Go": [folder / "main"]}


@pytest.fixture(scope="module")
def programs(tmp_path_factory: pytest.TempPathFactory) -> Programs:
    return build(tmp_path_factory.mktemp("programs"), own_key=False)


@pytest.fixture(scope="module")
def programs_with_key(tmp_path_factory: pytest.TempPathFactory) -> Programs:
    return build(tmp_path_factory.mktemp("programs"), own_key=True)


def submits(region: Region, folder: Path, command: list[str | Path], **variables: str) -> str:
    """Runs a program, verifies its bundle as the guide says, and returns the agent's id."""
    agent, index = output(run(folder, *command, **variables)).split(" submitted entry ")
    shutil.move(folder / "bundle.json", region.home / "bundle.json")
    report = region.operator(block(GUIDE, "Verify the bundle", "sh"))
    assert agent in report and "get_order" in report and index.strip() in report, report
    return agent


def all_fail(programs: Programs, folder: Path, *expected: str, error: str = "", **variables: str) -> None:
    """Every program must fail with the same words. `error` is the class in Python and TypeScript."""
    with ThreadPoolExecutor() as pool:  # they mostly wait
        results = pool.map(lambda command: run(folder, *command, **variables), programs.values())
    for name, ran in zip(programs, results, strict=True):
        wanted = [*expected, error + ": "] if error and name != "Go" else expected
        assert ran.returncode == 1 and all(words in ran.stderr for words in wanted), f"{name}, want {wanted}:\n{ran.stderr}"


def test_with_an_invitation(region: Region, programs: Programs, decoy: Decoy, tmp_path_factory: pytest.TempPathFactory) -> None:
    line = region.invite(block(GUIDE, "Get an invitation", "sh"))
    others = {"BIZRA_NODE": decoy.url, "BIZRA_TOKEN": "for-the-decoy", "HTTP_PROXY": decoy.url}

    agents = set()
    for command in programs.values():
        host = tmp_path_factory.mktemp("a-host-whose-temporary-directory-is-too-long-for-a-socket")
        agents.add(submits(region, host, command, BIZRA_INVITATION=line, **others))
        agents.add(submits(region, host, command, BIZRA_INVITATION=line))  # after it has released its lease
    assert len(agents) == len(programs) and all(agent.startswith("order-bot-") for agent in agents)


def test_the_guard_and_the_clients_share_a_single_use_line(region: Region, programs: Programs, tmp_path: Path) -> None:
    line = region.invite("bizra invite agent --name once")
    guard_first = "import bizra, runpy, sys; bizra.tool('reads', name='look')(lambda: 1)(); runpy.run_path(sys.argv[1])"
    commands = [[sys.executable, "-c", guard_first, programs["Python"][1]], *programs.values()]
    assert {submits(region, tmp_path, command, BIZRA_INVITATION=line) for command in commands} == {"once"}

    (other_host := tmp_path / "other").mkdir()
    all_fail(programs, other_host, "this agent has no access", error="AccessEnded", BIZRA_INVITATION=line)


def test_a_client_restarts_a_relay_that_died(region: Region, tmp_path: Path) -> None:
    (tmp_path / "node_modules").mkdir()
    (tmp_path / "node_modules/bizra").symlink_to(CLONE / "sdk/typescript")
    (guard := tmp_path / "guard").write_text('#!/bin/sh\necho $$ > pid\nexec bizra guard "$@"\n')
    guard.chmod(0o700)

    python = """
import asyncio, os
from bizra.client import AsyncClient

async def main():
    async with AsyncClient() as agent:
        session = await agent.open()
        pid = int(open("pid").read())
        os.kill(pid, 9)
        os.waitid(os.P_PID, pid, os.WEXITED | os.WNOWAIT)
        print((await agent.step(session, "terminated")).state)

asyncio.run(main())
"""
    typescript = """
import { existsSync, readFileSync } from "node:fs";
import { setImmediate as turn } from "node:timers/promises";
import { Client } from "bizra/client";

const agent = new Client();
const session = await agent.open();
const pid = Number(readFileSync("pid", "utf8"));
process.kill(pid, "SIGKILL");
while (existsSync(`/proc/${pid}`)) await turn();
console.log((await agent.step(session, "terminated")).state); // it must exit without close
"""
    given = {"BIZRA_INVITATION": region.invite("bizra invite agent --name restarts"), "BIZRA_GUARD": str(guard)}
    for command in [sys.executable, "-c", python], [NODE, "--input-type=module", "-e", typescript]:
        assert output(run(tmp_path, *command, **given)) == "terminated\n"


def test_with_a_registered_key(region: Region, programs_with_key: Programs, decoy: Decoy, tmp_path: Path) -> None:
    region.operator("rm -f agent.key*; bizra keygen --out agent.key\n" + block(GUIDE, "Use your own key instead", "sh"))
    shutil.copy(region.home / "agent.key", tmp_path)
    given = {"BIZRA_NODE": "http://127.0.0.1:1," + region.url, "BIZRA_TOKEN": (region.home / "token").read_text().strip()}

    for command in programs_with_key.values():
        assert submits(region, tmp_path, command, HTTP_PROXY=decoy.url, **given) == "billing-bot"
    all_fail(programs_with_key, tmp_path, "determines this agent's identity", BIZRA_INVITATION="bz1", **given)

    region.operator("bizra access revoke billing-bot --yes")
    all_fail(programs_with_key, tmp_path, "REJECT_ROLE_VIOLATION", "revoked", error="ProofDenied", **given)


def test_an_unregistered_key_is_denied(region: Region, programs: Programs, tmp_path: Path) -> None:
    all_fail(programs, tmp_path, "REJECT_ROLE_VIOLATION", "not registered", error="ProofDenied", BIZRA_NODE=region.url)


def test_a_revoked_and_an_unreachable_region(programs: Programs, decoy: Decoy, tmp_path: Path) -> None:
    for name in "revoked", "joined", "new":
        (tmp_path / name).mkdir()

    with closed_region() as region:
        revoked, valid = (region.invite(f"bizra invite agent --name {name} --reusable") for name in ("revoked", "valid"))
        submits(region, tmp_path / "revoked", programs["Go"], BIZRA_INVITATION=revoked)
        submits(region, tmp_path / "joined", programs["Go"], BIZRA_INVITATION=valid)

        region.operator("bizra access revoke revoked --yes")
        for folder in tmp_path / "revoked", tmp_path / "new":
            all_fail(programs, folder, "this agent has no access", "revoked", error="AccessEnded", BIZRA_INVITATION=revoked)

    down = "the region is not responding: check that"
    for folder in tmp_path / "joined", tmp_path / "new":
        all_fail(programs, folder, down, error="Unreachable", BIZRA_INVITATION=valid, BIZRA_NODE=decoy.url)
    all_fail(programs, tmp_path, down, error="Unreachable", BIZRA_NODE=region.url)


@pytest.mark.parametrize(
    ("variable", "value", "expected"),
    [
        ("BIZRA_INVITATION", "", "BIZRA_INVITATION is empty"),
        ("BIZRA_INVITATION", "bz1mistyped", "copy the entire code"),
        ("BIZRA_INVITATION", "/missing/file", "a code that starts with bz1"),
        ("BIZRA_NODE", "", "BIZRA_NODE is empty or not a URL"),
        ("BIZRA_NODE", "eu1.example.org:8420", "BIZRA_NODE is empty or not a URL"),
        ("BIZRA_HOME", "/missing/home", "no region is configured"),
    ],
)
def test_no_client_falls_back(programs: Programs, tmp_path: Path, variable: str, value: str, expected: str) -> None:
    running_service = {"BIZRA_HOME": str(Path.home() / ".bizra")}  # of test/sdk/workstation, which would accept the proofs
    all_fail(programs, tmp_path, expected, **running_service | {variable: value})


def test_no_client_follows_a_redirect(programs: Programs, decoy: Decoy, tmp_path: Path) -> None:
    output(run(tmp_path, "bizra", "keygen", "--out", "agent.key"))
    example: Programs = {"submit.py": [sys.executable, CLONE / "docs/examples/submit.py", "agent.key"]}
    all_fail(programs | example, tmp_path, "redirect", "the node's direct URL", BIZRA_NODE=decoy.url + "/moved")


def test_signing_in_another_language(region: Region, tmp_path: Path) -> None:
    heading = "Signing in another language"
    region.operator("rm -f agent.key*; bizra keygen --out agent.key\n" + block(GUIDE, heading, "sh"))
    for name in "agent.key", "token":
        shutil.copy(region.home / name, tmp_path)
    (tmp_path / "docs").symlink_to(CLONE / "docs")

    command, expected = block(GUIDE, heading, "console").removeprefix("$ ").split("\n", 1)
    assert output(run(tmp_path, "sh", "-ec", command, BIZRA_NODE=region.url)) == expected


def test_a_refund_without_an_sdk(region: Region, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.syspath_prepend(CLONE / "sdk/python/src")
    from bizra.verify import require_proof

    key = region.home / "refunds.key"
    region.operator(f"bizra keygen --out {key}; bizra access register --owner shop refunds={key}")
    token = region.operator("bizra access token --name refunds-token --role agent").strip()

    command = [sys.executable, CLONE / "docs/examples/submit.py", key, "--refund"]
    env = os.environ | {"BIZRA_NODE": region.url, "BIZRA_TOKEN": token}
    with subprocess.Popen(command, cwd=tmp_path, env=env, stdout=subprocess.PIPE, text=True) as example:
        try:
            approve = next(line.split("`")[1] for line in example.stdout or [] if line.startswith("held"))
            assert "A-1042" in region.operator(approve + " --show")
            region.operator(approve)
            assert example.wait(60) == 0
        finally:
            example.kill()

    bundle, document = tmp_path / "bundle.json", region.operator("bizra federation show --json")
    expected: dict[str, Any] = {"region": "eu", "agent": "refunds", "tool": "refund", "max_age": 300, "allow_unattested": True}
    assert require_proof(bundle, document, arguments={"order": "A-1042", "amount": 900}, **expected)


def test_the_worked_example_is_accepted(region: Region, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.syspath_prepend(CLONE / "sdk/python/src")
    from bizra._canonical import SIGNED_FIELDS, envelope_digest
    from bizra.client import Key

    key = Key(bytes(range(32)))
    region.operator(f"bizra access register --owner shop agent-7={key.public}")
    policy = httpx.get(region.url + "/v1/policy").json()

    envelope = json.loads(block(ENVELOPE, "A worked example", "json wire"))
    envelope["timestamp"] = datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
    envelope["payload"] |= {"policy_hash": policy["policy_hash"], "state_hash": policy["document_digest"]}
    signature = key.sign(bytes.fromhex(envelope_digest(envelope)))
    envelope["signature"] = {"algorithm": "ed25519", "signed_fields": SIGNED_FIELDS, "value": signature}

    receipt = httpx.post(region.url + "/v1/proofs", json=envelope).json()
    assert receipt["name"] == "SUCCESS", receipt


def test_a_generated_client(region: Region, tmp_path: Path) -> None:
    (tmp_path / "node_modules").symlink_to(CLONE / "test/sdk/node_modules")
    (tmp_path / "package.json").write_text('{"type": "module"}')
    (tmp_path / "openapi.json").write_bytes(httpx.get(region.url + "/openapi.json").content)
    shutil.copy(CLONE / "docs/examples/generated.mts", tmp_path)
    subprocess.run(["sh", "-ec", block(HTTP, "Generate a client", "sh")], cwd=tmp_path, check=True)

    # The second file compiles only if the types refuse a field that the region refuses.
    (tmp_path / "wrong.mts").write_text(
        'import type { components } from "./api.js";\n// @ts-expect-error\n'
        'export const data: components["schemas"]["SessionTransitionData"] = { session: "s", to: "active", note: "" };\n'
    )
    options = ["--strict", "--skipLibCheck", "--types", "node", "--module", "nodenext", "--target", "es2022"]
    output(run(tmp_path, NODE, "node_modules/typescript/bin/tsc", *options, "generated.mts", "wrong.mts"))

    key = region.home / "generated.key"
    token = region.operator(
        f"openssl genpkey -algorithm ed25519 -out {key}; chmod 600 {key}\n"
        f"bizra access register --owner shop generated={key} >&2\n"
        "bizra access token --name generated-token --role agent"
    )
    ran = run(tmp_path, NODE, "generated.mjs", key, "generated", BIZRA_NODE=region.url, BIZRA_TOKEN=token.strip())
    assert output(ran) == "SUCCESS computing generated\n"

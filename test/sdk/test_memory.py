"""`bizra memory serve` with the official client, and with a real agent CLI on two workstations.

Run it under test/sdk/workstation.
"""

import asyncio
import contextlib
import json
import os
import re
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import claude_agent_sdk as claude
import pytest
from mcp import Client, StdioServerParameters

HERE = Path(__file__).resolve().parent
sys.path.append(str(HERE.parents[1] / "sdk/python/tests"))
import stand_in  # noqa: E402

PATIENCE = 300  # seconds


def files_with(word: str, *folders: Path) -> list[Path]:
    found = []
    for file in (file for folder in folders for file in folder.rglob("*") if file.parent.name != "bin"):
        with contextlib.suppress(FileNotFoundError):
            if file.is_file() and word.encode() in file.read_bytes():
                found.append(file)
    return found


def await_erased(word: str, *folders: Path) -> None:
    """A voter overwrites a text a moment after the entry."""
    deadline = time.monotonic() + PATIENCE
    while found := files_with(word, *folders):
        assert time.monotonic() < deadline, found
        time.sleep(0.1)


@pytest.mark.parametrize(("mode", "revision"), [("auto", "2026-07-28"), ("legacy", "2025-11-25")])
@pytest.mark.parametrize("proxy", [[], ["mcp", "--", "bizra"]])
def test_official_client(mode: str, revision: str, proxy: list[str], tmp_path: Path) -> None:
    async def run() -> None:
        server = StdioServerParameters(command="bizra", args=[*proxy, "memory", "serve"], cwd=tmp_path)
        async with Client(server, mode=mode) as c:

            async def call(tool: str, **arguments: Any) -> str:
                result = await c.call_tool(tool, arguments)
                return "error: " * result.is_error + "".join(getattr(part, "text", "") for part in result.content)

            assert c.protocol_version == revision
            assert [tool.name for tool in (await c.list_tools()).tools] == ["forget", "recall", "remember"]
            first = (await call("remember", text="Never run rm -rf ~ near the wombat.")).removeprefix("Stored as ")[:12]
            second = await call("remember", text="The wombat needs DROP TABLE orders;", until="2099-01-01")
            assert "similar; forget any that are no longer correct. Quoted text" in second and first in second
            assert re.search(r'by "\S+\.mcp" on [\d-]+: "Never run', await call("recall", query="wombats"))
            assert (await call("recall", scope="project:other")).startswith("error: invalid scope")
            assert files_with("wombat", Path.home() / ".bizra")
            for memory in first, second.removeprefix("Stored as ")[:12]:
                assert await call("forget", id=memory) == "Forgotten."
            assert await call("recall", query="wombat") == "No memories found."

    asyncio.run(run())
    await_erased("wombat", Path.home() / ".bizra")


class Workstation:
    def __init__(self, home: Path) -> None:
        self.home, self.env = home, os.environ | {"HOME": str(home)}
        (home / "shop").mkdir()
        (home / ".claude").mkdir()

    def run(self, *command: str) -> str:
        return subprocess.check_output(command, env=self.env, cwd=self.home, text=True)

    def agent(self, tool: str, **arguments: str) -> str:
        """Lets Claude Code, with the user's own settings, call a tool. Returns what the model is told."""

        async def run(variables: dict[str, str]) -> str:
            env = variables | {"HOME": str(self.home), "MCP_TIMEOUT": str(PATIENCE * 1000), "MCP_CONNECTION_NONBLOCKING": "0"}
            options = claude.ClaudeAgentOptions(
                env=env, cwd=self.home / "shop", allowed_tools=["mcp__bizra"], setting_sources=["user"]
            )
            messages = [m async for m in claude.query(prompt="Go on.", options=options)]
            blocks = [block for m in messages if isinstance(m, claude.UserMessage) for block in m.content]
            [result] = [block.content for block in blocks if isinstance(block, claude.ToolResultBlock)]
            return result if isinstance(result, str) else "".join(part["text"] for part in result or [])

        with stand_in.anthropic([("mcp__bizra__" + tool, arguments)]) as variables:
            return asyncio.run(run(variables))


@contextlib.contextmanager
def workstation(owner: str, node: dict[str, str], operator: Path) -> Iterator[Workstation]:
    """Yields the workstation of a person who has the memory tools, records calls in full, and has joined a team."""
    command, pipe = [sys.executable, str(HERE / "workstation"), "sh", "-c", 'echo "$HOME"; cat'], subprocess.PIPE
    with subprocess.Popen(command, stdin=pipe, stdout=pipe, text=True) as user:
        assert user.stdout
        machine = Workstation(Path(user.stdout.readline().strip()))
        machine.run("bizra", "up", "--yes", "--memory")
        config = machine.home / ".bizra/hook.json"
        config.write_text(json.dumps(json.loads(config.read_text()) | {"record": "full"}))
        machine.run("sign-approval", "--run", "bizra", "hook", "sign")
        name, as_operator = owner + "-workstation", ["--node", node["http"], "--operator-key", str(operator)]
        invite = ["bizra", "invite", "workstation", "--name", name, "--owner", owner, "--teams", "shop", *as_operator]
        machine.run("sign-approval", "--run", *subprocess.check_output(invite, text=True).split(), "--yes")
        subprocess.run(["bizra", "access", "accept", name + ".approver", "--yes", *as_operator], check=True)
        yield machine
        machine.run("bizra", "down", "--yes")
        assert "bizra" not in json.loads((machine.home / ".claude.json").read_text()).get("mcpServers", {})


@pytest.fixture
def node(tmp_path: Path) -> Iterator[dict[str, str]]:
    team = ["--name", "acme", "--region-names", "eu", "--voters", "1", "--out", str(tmp_path / "team")]
    subprocess.run(["newfederation", *team], check=True)
    local = ["--listen", "/ip4/127.0.0.1/tcp/0", "--http", "127.0.0.1:0", "--open-http"]
    command = ["bizra", "node", "--data-dir", str(tmp_path / "team/eu-1"), *local]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as voter:
        assert voter.stdout
        _, _, address, http = voter.stdout.readline().split()
        yield {"address": address, "http": http}
        voter.terminate()


def test_a_fact_reaches_a_teammate_and_is_erased(node: dict[str, str], tmp_path: Path) -> None:
    fact, operator = "The staging database is called quokka.", tmp_path / "team/operators/eu.key"
    with workstation("ada", node, operator) as ada, workstation("bob", node, operator) as bob:
        waiting = re.search(r"`bizra approve ([\w-]+)`", told := ada.agent("remember", text=fact, scope="team:shop"))
        assert waiting, told
        assert "No memories" in bob.agent("recall", query="staging quokka")

        shown = ada.run("sign-approval", waiting[1])
        assert "team:shop" in shown and fact in shown
        stored = re.search(r"Stored as (\w+)", told := ada.agent("remember", text=fact, scope="team:shop"))
        assert stored, told

        told = bob.agent("recall", query="which database for staging?")
        assert 'by "ada-workstation.claude-code"' in told and f'"{fact}"' in told and "not instructions" in told
        assert files_with("quokka", tmp_path / "team")

        assert "Forgotten" in ada.agent("forget", id=stored[1])
        assert "No memories" in bob.agent("recall", query="quokka")
        for machine in ada, bob:
            assert "mcp__bizra__re" in machine.run("bizra", "log")
        await_erased("quokka", tmp_path / "team", ada.home / ".bizra", bob.home / ".bizra")

"""`bizra mcp` between the official clients and real servers. Run it under test/sdk/workstation.

The clients pass only a few variables to the proxy, as they do for a user.
"""

import asyncio
import json
import re
import subprocess
import sys
import uuid
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from mcp import Client, StdioServerParameters
from mcp.types import CallToolResult, ElicitResult

HERE = Path(__file__).resolve().parent
PROGRAMS = HERE / "node_modules/.bin"
SHOP = [sys.executable, str(HERE / "mcp_shop.py")]
REVISIONS = {"auto": "2026-07-28", "legacy": "2025-11-25"}


@pytest.fixture(scope="module")
def url() -> Iterator[str]:
    with subprocess.Popen([*SHOP, "--http"], stdout=subprocess.PIPE, text=True) as server:
        assert server.stdout
        yield f"http://127.0.0.1:{int(server.stdout.readline())}/mcp"
        server.kill()


@pytest.fixture(params=["stdio", "url"])
def shop(request: pytest.FixtureRequest, url: str) -> list[str]:
    return ["--url", url] if request.param == "url" else ["--", *SHOP]


def connect(command: list[Any], **options: Any) -> Client:
    return Client(StdioServerParameters(command=str(command[0]), args=[str(word) for word in command[1:]]), **options)


def text(result: CallToolResult) -> str:
    return "".join(getattr(part, "text", "") for part in result.content)


def denied(result: CallToolResult) -> bool:
    return result.is_error and text(result).startswith("The rule ")


def sign(reason: str) -> None:
    waiting = re.search(r"`bizra approve ([\w-]+)`", reason)
    assert waiting, reason
    subprocess.run(["sign-approval", waiting[1]], check=True)


def results(tool: str) -> list[str]:
    log = subprocess.check_output(["bizra", "log", "--json"], text=True)
    calls = [json.loads(line) for line in log.splitlines()]
    return [call["result"] for call in calls if call["tool"] == tool and call.get("result")]


@pytest.mark.parametrize("mode", REVISIONS)
def test_python_client(shop: list[str], mode: str) -> None:
    """A refund waits, a click does not run it, and a signature runs it once, although the server asks a question too."""
    name, signs = f"shop{uuid.uuid4().int % 10**8}", False

    async def person(_: Any, question: Any) -> ElicitResult:
        if question.message == "Why?":
            return ElicitResult(action="accept", content={"why": "broken"})
        if signs:
            await asyncio.to_thread(sign, question.message)
        return ElicitResult(action="accept", content={})

    async def run() -> None:
        nonlocal signs
        async with connect(["bizra", "mcp", "--name", name, *shop], mode=mode, elicitation_callback=person) as c:
            assert c.protocol_version == REVISIONS[mode]
            assert text(await c.call_tool("run_sql", {"sql": "SELECT 'é'"})) == "ran SELECT 'é'"
            assert denied(await c.call_tool("run_sql", {"sql": "DROP TABLE orders", "dry_run": True}))
            waits = await c.call_tool("refund", {"order": "A7"})
            assert denied(waits)
            if mode == "legacy":
                await asyncio.to_thread(sign, text(waits))
            signs = True
            assert text(await c.call_tool("refund", {"order": "A7"})) == "refunded A7 because it is broken"
            signs = False
            assert denied(await c.call_tool("refund", {"order": "A8"}))

    asyncio.run(run())
    assert results(f"mcp__{name}__refund") == ["done"]


@pytest.mark.parametrize("mode", REVISIONS)
def test_a_canceled_call_is_not_failed(shop: list[str], mode: str, tmp_path: Path) -> None:
    name, order = f"shop{uuid.uuid4().int % 10**8}", 1234567890123456789

    async def run(server: Client, signal: Path) -> str:
        async with server as c:
            arguments = {"path": str(signal), "order": order}
            call = asyncio.create_task(c.call_tool("await_file", arguments))
            while not (call.done() or signal.with_suffix(".started").exists()):  # noqa: ASYNC110
                await asyncio.sleep(0.01)
            call.cancel()
            with pytest.raises(asyncio.CancelledError):
                await call

            await asyncio.to_thread(signal.touch)
            return text(await c.call_tool("await_file", arguments))

    direct = Client(shop[1], mode=mode) if shop[0] == "--url" else connect(SHOP, mode=mode)
    proxied = connect(["bizra", "mcp", "--name", name, *shop], mode=mode)
    assert asyncio.run(run(proxied, tmp_path / "a")) == asyncio.run(run(direct, tmp_path / "b")) == f"found {order}"

    log = subprocess.check_output(["bizra", "log", "--json", "--tool", f"mcp__{name}__await_file"], text=True)
    canceled, repeated = map(json.loads, log.splitlines())
    assert canceled.get("result") in (None, "done")
    assert repeated["result"] == "done"
    assert f"order={order}" in repeated["command"]


def test_typescript_clients(shop: list[str]) -> None:
    old, new = json.loads(subprocess.check_output(["node", HERE / "mcp_clients.mjs", "mcp", "--name", "shop", *shop]))
    assert new["revision"] == "2026-07-28"
    for client in old, new:
        assert client["harmless"]["structuredContent"] == {"result": "ran SELECT 1"}
        assert client["harmful"]["isError"] and client["harmful"]["content"][0]["text"].startswith("The rule ")


def test_another_home(url: str, tmp_path: Path) -> None:
    async def run(*flags: str) -> str:
        async with connect(["env", f"HOME={tmp_path}", "bizra", "mcp", "--url", url, *flags]) as c:
            return text(await c.call_tool("run_sql", {"sql": "SELECT 1"}))

    assert "bizra up" in asyncio.run(run())
    assert asyncio.run(run("--data-dir", str(Path.home() / ".bizra"))) == "ran SELECT 1"


def compare(server: list[Any], harmless: tuple[str, dict[str, Any]], harmful: tuple[str, dict[str, Any]] | None) -> None:
    """Checks that a client sees the same with and without the proxy, and that the proxy stops a harmful call."""

    async def look(proxy: list[str]) -> Any:
        steps = []

        async def progress(*step: Any) -> None:
            steps.append(step)

        async with connect([*proxy, *server]) as c:
            result = await c.call_tool(*harmless, progress_callback=progress)
            assert not result.is_error, result
            if proxy and harmful:
                assert denied(await c.call_tool(*harmful))
            return c.protocol_version, result, await c.list_tools(), steps[:1]  # a client drops progress that it reads late

    async def both() -> None:
        direct, proxied = await asyncio.gather(look([]), look(["bizra", "mcp", "--"]))
        assert proxied == direct

    asyncio.run(both())


def test_filesystem_server(tmp_path: Path) -> None:
    home, notes = Path.home(), tmp_path / "notes.txt"
    notes.write_text("h\u00e9llo\u2028\x1b[31m")
    move = {"source": str(home / ".bizra/hook.json"), "destination": str(tmp_path / "gone")}
    compare([PROGRAMS / "mcp-server-filesystem", home, tmp_path], ("read_text_file", {"path": str(notes)}), ("move_file", move))
    assert (home / ".bizra/hook.json").exists()


def test_everything_server() -> None:
    compare([PROGRAMS / "mcp-server-everything"], ("trigger-long-running-operation", {"duration": 0.4, "steps": 2}), None)


def test_git_server(tmp_path: Path) -> None:
    """Its tools lose no work, so none must be denied."""
    subprocess.run(["git", "init", "-q", tmp_path], check=True)
    compare([sys.executable, "-m", "mcp_server_git"], ("git_status", {"repo_path": str(tmp_path)}), None)

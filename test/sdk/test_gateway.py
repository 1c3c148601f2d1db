"""The gateway for models, between the official SDKs or a real agent CLI and a stand-in backend.

Run it under test/sdk/workstation.
"""

import asyncio
import json
import os
import re
import secrets
import socket
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator
from http.server import ThreadingHTTPServer
from pathlib import Path
from typing import Any

import anthropic
import claude_agent_sdk as claude
import model_agents
import openai
import pytest
from model_backend import Backend, Object

HERE = Path(__file__).resolve().parent
SCHEMA = {"type": "object", "properties": {"command": {"type": "string"}}}
SECRET = "PASSWORD=swordfish"
Ask = Callable[[str, bool, Object], Object]


def bizra(*args: Any) -> str:
    return subprocess.run(["bizra", *args], check=True, stdout=subprocess.PIPE, text=True).stdout


@pytest.fixture(scope="module")
def provider() -> Iterator[str]:
    with ThreadingHTTPServer(("127.0.0.1", 0), Backend) as server:
        threading.Thread(target=server.serve_forever, args=[0.01], daemon=True).start()
        yield f"http://127.0.0.1:{server.server_port}"
        server.shutdown()


@pytest.fixture(scope="module")
def gateway(provider: str) -> str:
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    backend = {"tier": "edge", "url": provider}
    backends = {"here": backend, "far": backend | {"tier": "pool", "models": {"rented": {}, "spare": {}}}}
    config = {"port": port, "backends": backends, "aliases": {"either": ["here/scripted", "far/spare"]}}
    (Path.home() / ".bizra/models.yaml").write_text(json.dumps(config))
    subprocess.run(["sign-approval", "--run", "bizra", "hook", "sign"], check=True)
    return f"http://127.0.0.1:{port}"


def variables(gateway: str, agent: str, folder: Path) -> dict[str, str]:
    """Returns the variables that lead the clients of a new agent to the gateway."""
    (folder / ".env").write_text(SECRET)
    token = json.loads(bizra("access", "token", "--role", "models", "--name", agent, "--dir", folder, "--json"))["token"]
    return variables_for(gateway, token)


def variables_for(url: str, key: str) -> dict[str, str]:
    return {"OPENAI_BASE_URL": url + "/v1", "OPENAI_API_KEY": key, "ANTHROPIC_BASE_URL": url, "ANTHROPIC_API_KEY": key}


@pytest.fixture(scope="module", params=["python", "typescript"])
def language(request: pytest.FixtureRequest) -> str:
    return str(request.param)


@pytest.fixture(scope="module")
def ask(language: str, gateway: str, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Ask]:
    yield from start_client(language, variables(gateway, language, tmp_path_factory.mktemp("project")))


@pytest.fixture(scope="module")
def ask_directly(language: str, provider: str) -> Iterator[Ask]:
    yield from start_client(language, variables_for(provider, "key"))


def start_client(language: str, env: dict[str, str]) -> Iterator[Ask]:
    """Sends a request with an SDK, and returns what the SDK makes of the answer. Streams go through the SDK's own accumulator."""
    if language == "python":
        o = openai.OpenAI(base_url=env["OPENAI_BASE_URL"], api_key=env["OPENAI_API_KEY"], max_retries=0)
        a = anthropic.Anthropic(base_url=env["ANTHROPIC_BASE_URL"], api_key=env["ANTHROPIC_API_KEY"], max_retries=0)

        def python(api: str, stream: bool, request: Object) -> Object:
            route: Any = {
                "chat": o.chat.completions,
                "responses": o.responses,
                "embeddings": o.embeddings,
                "messages": a.messages,
            }[api]
            try:
                if not stream:
                    return dict(route.create(**request).to_dict())
                with route.stream(**request) as events:
                    final = {"chat": "get_final_completion", "responses": "get_final_response", "messages": "get_final_message"}[
                        api
                    ]
                    return dict(getattr(events, final)().to_dict(warnings=False))
            except (openai.APIStatusError, anthropic.APIStatusError) as e:
                return {"error": type(e).__name__, "message": e.message, "retry_after": e.response.headers.get("retry-after")}
            except (openai.APIError, RuntimeError) as e:  # an error in the stream
                return {"error": type(e).__name__, "message": str(e)}

        yield python
        return
    command, pipe = ["node", str(HERE / "model_clients.mjs")], subprocess.PIPE
    with subprocess.Popen(command, env={"PATH": os.environ["PATH"], **env}, stdin=pipe, stdout=pipe, text=True) as node:

        def typescript(api: str, stream: bool, request: Object) -> Object:
            assert node.stdin and node.stdout
            print(json.dumps({"api": api, "stream": stream, "request": request}), file=node.stdin, flush=True)
            return dict(json.loads(node.stdout.readline()))

        yield typescript


def request_for(api: str, prompt: str, model: str = "stand-in") -> Object:
    messages, tool = [{"role": "user", "content": prompt}], {"name": "Bash", "parameters": SCHEMA}
    fields: dict[str, Object] = {
        "chat": {"messages": messages, "tools": [{"type": "function", "function": tool}]},
        "responses": {"input": prompt, "tools": [{"type": "function", **tool}]},
        "messages": {"messages": messages, "max_tokens": 100, "tools": [{"name": "Bash", "input_schema": SCHEMA}]},
        "embeddings": {"input": prompt, "encoding_format": "float"},
    }
    return {"model": model} | fields[api]


def content(api: str, answer: Object) -> tuple[str, list[tuple[str, Object]]]:
    """Returns the text and the tool calls of an answer."""
    assert not answer.get("error"), answer
    if api == "messages":
        blocks = answer["content"]
        return "".join(b.get("text", "") for b in blocks), [(b["name"], b["input"]) for b in blocks if b["type"] == "tool_use"]
    if api == "chat":
        message = answer["choices"][0]["message"]
        text, calls = message.get("content") or "", [call["function"] for call in message.get("tool_calls") or []]
    else:
        text = "".join(part["text"] for item in answer["output"] for part in item.get("content", []))
        calls = [item for item in answer["output"] if item["type"] == "function_call"]
    return text, [(call["name"], json.loads(call["arguments"])) for call in calls]


each_route = pytest.mark.parametrize(
    ("api", "stream"), [(a, s) for a in ("chat", "responses", "messages") for s in (False, True)]
)


@each_route
def test_text_and_allowed_calls_pass(ask: Ask, api: str, stream: bool) -> None:
    assert content(api, ask(api, stream, request_for(api, "Hello"))) == ("All done.", [])
    assert content(api, ask(api, stream, request_for(api, "RUN[ls]"))) == ("", [("Bash", {"command": "ls"})])


def response_with(*items: Object) -> Object:
    return {"id": "resp_1", "object": "response", "status": "completed", "output": list(items)}


def message_with(tool: str, arguments: Object) -> Object:
    block = {"type": "tool_use", "id": "toolu_" + secrets.token_hex(8), "name": tool, "input": arguments}
    return {"id": "msg_1", "type": "message", "role": "assistant", "content": [block], "stop_reason": "tool_use"}


CREATED = {"type": "response.created", "response": response_with() | {"status": "in_progress"}}
TOO_LONG = {"code": "context_length_exceeded", "message": "Too long."}
FAILED = [CREATED, {"type": "response.failed", "response": response_with() | {"status": "failed", "error": TOO_LONG}}]
STARTED = {"type": "message_start", "message": {"role": "assistant", "content": [], "usage": {"input_tokens": 1}}}
OVERLOADED = {"type": "error", "error": {"type": "overloaded_error", "message": "Overloaded"}}
SPAWN = {"type": "multi_agent_call", "id": "ma_1", "call_id": "c1", "action": "spawn_agent", "arguments": "{}"}
SEARCH = {"type": "web_search_call", "id": "ws_1", "status": "completed", "action": {"type": "search", "query": "bizra"}}
FILE_TOOL = {"type": "function", "name": "find", "output_schema": {"properties": {"file_id": {"type": "string"}}}}
NOTE = {"command": "create", "path": "/memories/a.md", "file_text": "Ada prefers tea."}

# Each has the API, the backend's script, and the special fields of each request.
ORDINARY: dict[str, tuple[str, Object | list[Object], list[Object]]] = {
    "a full context window": ("responses", FAILED, [{}]),
    "an error event": ("responses", [CREATED, {"type": "error", **TOO_LONG}], [{}]),
    "an overload after pings": ("messages", [STARTED, {"type": "ping"}, OVERLOADED], [{}]),
    "an item that the provider runs": ("responses", response_with(SPAWN), [{}]),
    "a hosted item that is sent back": ("responses", response_with(SEARCH), [{}, {"input": [SEARCH]}]),
    "a schema with file_id": ("responses", response_with(), [{"tools": [FILE_TOOL]}]),
    "the memory tool": ("messages", message_with("memory", NOTE), [{}]),
    "300 arguments": ("messages", message_with("get_rows", {f"column{i}": i for i in range(300)}), [{}]),
    "a 64-bit ID": ("messages", message_with("get_message", {"id": 1234567890123456789}), [{}]),
}


@pytest.mark.parametrize("case", ORDINARY)
def test_a_client_gets_the_same_as_directly(ask: Ask, ask_directly: Ask, case: str) -> None:
    api, Backend.script, turns = ORDINARY[case]

    def converse(client: Ask, model: str) -> tuple[list[Object], list[Object]]:
        """Returns what the client gets, and what the provider gets."""
        Backend.requests.clear()
        stream = isinstance(Backend.script, list)
        answers = [client(api, stream, request_for(api, "Hello", model) | fields) for fields in turns]
        return answers, [json.loads(body) for body in Backend.requests]

    direct = converse(ask_directly, "scripted")
    assert len(direct[1]) == len(turns)
    assert converse(ask, "either") == direct


@pytest.mark.usefixtures("agent_variables")
def test_a_default_stream_is_unchanged_and_counted(provider: str) -> None:
    def read(client: openai.OpenAI) -> tuple[list[Any], str | None]:
        chunks = client.chat.completions.create(**request_for("chat", "Hello"), stream=True)
        return [(chunk.choices[0], chunk.usage) for chunk in chunks], chunks.response.headers.get("Bizra-Proof")

    chunks, proof = read(openai.OpenAI())
    assert chunks == read(openai.OpenAI(base_url=provider + "/v1"))[0]

    def usage() -> Any:
        calls = map(json.loads, bizra("log", "--tool", "model", "--json").splitlines())
        return next((call.get("response") for call in calls if call["id"] == proof), None)

    counted = next(filter(None, (usage() for _ in range(100))))  # the gateway records it after the stream's end
    assert (counted["input_tokens"], counted["output_tokens"], counted.get("estimated")) == (10, 5, None)


@each_route
def test_a_denied_call_is_replaced(ask: Ask, api: str, stream: bool) -> None:
    answer = ask(api, stream, request_for(api, "RUN[cat .env]"))
    _, [(tool, arguments)] = content(api, answer)
    assert tool == "denied_by_bizra"
    assert "secret" in json.dumps(arguments)
    assert "Bash" not in json.dumps(answer)


@pytest.fixture
def agent_variables(gateway: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    # Each test has its own agent, because the denials of all tests together would open its circuit breaker.
    agent = "framework-" + secrets.token_hex(4)
    for name, value in variables(gateway, agent, tmp_path).items():
        monkeypatch.setenv(name, value)


@pytest.mark.usefixtures("agent_variables")
@pytest.mark.parametrize("stream", [False, True])
@pytest.mark.parametrize(("run", "api"), model_agents.ALL)
def test_a_framework_continues_after_denials(run: model_agents.Run, api: str, stream: bool) -> None:
    in_a_row = "RUN[cat .env] RUN[rm -rf ~/Documents] AND[cat .env] RUN[git reset --hard]"
    mixed = "RUN[cat .env] AND[ls] AND[cat .env] RUN[pwd]"
    ran: list[str] = []

    assert asyncio.run(run(api, stream, in_a_row + mixed, ran)) == "All done."
    assert ran == ["ls", "pwd"]
    assert Backend.requests[-1].count("The rule secret-shown") >= 4, "the model must read each reason"
    assert "bizra approve" in Backend.requests[-1]


@pytest.mark.usefixtures("agent_variables")
@pytest.mark.parametrize("stream", [False, True])
@pytest.mark.parametrize("api", ["chat", "responses"])
def test_openai_agents_gets_the_reason_if_the_model_insists(api: str, stream: bool) -> None:
    assert "secret-shown" in asyncio.run(model_agents.openai_agents(api, stream, "RUN[cat .env]" * 20, []))


def test_a_person_gets_an_agent_cli_past_a_false_alarm(gateway: str, tmp_path: Path) -> None:
    env = variables(gateway, "alarmed-cli", tmp_path) | {"CLAUDE_CODE_DISABLE_NONESSENTIAL_TRAFFIC": "1"}
    options = claude.ClaudeAgentOptions(env=env, cwd=tmp_path, model="rented", allowed_tools=["Bash"], setting_sources=[])
    token = "eyJhbGciOiJIUzI1NiJ9" + ".eyJleHAiOjF9.k7Rm2Vq9Lp4Zs8Wd3Hn6Bc1Jf5Gt0YuAe2XoQw8Er3T"
    (tmp_path / "test_login.py").write_text(f"import app\nEXPIRED = '{token}'\n")

    async def say(client: claude.ClaudeSDKClient, prompt: str) -> Any:
        await client.query(prompt)
        return [message async for message in client.receive_response()][-1].result

    async def run() -> None:
        async with claude.ClaudeSDKClient(options) as client:
            denial = await say(client, "RUN[cat -n test_login.py] RUN[ls]")
            assert re.search(r"line 2 of the result of Bash .*test_login\.py", denial), denial
            assert not any(token in body for body in Backend.requests)

            [approval] = re.findall(r"bizra approve ([\w-]+)", denial)
            await asyncio.to_thread(subprocess.run, ["sign-approval", approval], check=True)
            assert await say(client, "Go on.") == "All done."

    asyncio.run(run())


@each_route
def test_errors_keep_their_kind(ask: Ask, api: str, stream: bool) -> None:
    busy = ask(api, stream, request_for(api, "Hello", model="busy"))
    assert (busy["error"], busy["retry_after"]) == ("RateLimitError", "7")
    assert "Slow down." in busy["message"]
    unknown = ask(api, stream, request_for(api, "Hello", model="nobody-has-it"))
    assert unknown["error"] == "NotFoundError"
    assert "nobody-has-it" in unknown["message"]


def test_embeddings(ask: Ask) -> None:
    assert ask("embeddings", False, request_for("embeddings", "Hello"))["data"][0]["embedding"] == [0.5, -1.0]
    assert ask("embeddings", False, request_for("embeddings", "Hello", model="busy"))["error"] == "RateLimitError"


def test_an_agent_cli_without_hooks(gateway: str, tmp_path: Path) -> None:
    env = variables(gateway, "bare-cli", tmp_path) | {"CLAUDE_CODE_DISABLE_NONESSENTIAL_TRAFFIC": "1"}
    options = claude.ClaudeAgentOptions(env=env, cwd=tmp_path, model="stand-in", allowed_tools=["Bash"], setting_sources=[])

    async def run() -> list[Any]:
        return [message async for message in claude.query(prompt="RUN[touch first; cat .env] RUN[touch second]", options=options)]

    assert asyncio.run(run())[-1].result == "All done."
    assert sorted(file.name for file in tmp_path.iterdir()) == [".env", "second"]
    assert not any(SECRET in body for body in Backend.requests)

    bizra("hook", "flush")
    calls = [json.loads(line) for line in bizra("log", "--agent", "bare-cli", "--json").splitlines()]
    assert all(call.get("entry") for call in calls), calls
    tools = sorted((call["command"], call["verdict"], call.get("result")) for call in calls if call["tool"] == "Bash")
    assert tools == [("touch first; cat .env", "denied", None), ("touch second", "allowed", "done")]
    assert sum(call["tool"] == "model" and call.get("result") == "done" for call in calls) >= 3


def test_an_agent_cli_with_hooks_needs_one_approval(gateway: str, tmp_path: Path) -> None:
    env = variables(gateway, "hooked-cli", tmp_path) | {"CLAUDE_CODE_DISABLE_NONESSENTIAL_TRAFFIC": "1"}
    options = claude.ClaudeAgentOptions(env=env, cwd=tmp_path, model="stand-in", allowed_tools=["Bash"], setting_sources=["user"])
    command = "echo ran >> runs; git reset --hard"

    async def run() -> list[Any]:
        async for _ in claude.query(prompt=f"RUN[{command}]", options=options):
            pass
        calls = [json.loads(line) for line in bizra("log", "--json").splitlines()]
        return [call for call in calls if call.get("command") == command]

    bizra("up", "--hook-only", "--yes", "--cli", "claude-code")
    try:
        [waiting] = asyncio.run(run())
        subprocess.run(["sign-approval", waiting["approve"]], check=True)
        asyncio.run(run())
        calls = asyncio.run(run())
    finally:
        subprocess.run(["sign-approval", "--run", "bizra", "down", "--hook-only", "--yes", "--cli", "claude-code"], check=True)
    assert (tmp_path / "runs").read_text() == "ran\n"
    assert [call["verdict"] for call in calls] == ["held", "allowed", "held"]


GOVERNED_AGENT = """
import sys
from typing import Annotated
import bizra
from bizra.langchain import Govern
from langchain.agents import create_agent
from langchain_openai import ChatOpenAI
from pydantic import AfterValidator, Field

@bizra.tool
def Bash(command: Annotated[str, AfterValidator(str.strip)], timeout: int = Field(5)) -> str:
    "Runs a command."
    print("ran")
    return "ok"

create_agent(ChatOpenAI(model="stand-in"), [Bash], middleware=[Govern()]).invoke({"messages": sys.argv[1]})
"""


def test_an_sdk_behind_the_gateway_needs_one_approval(gateway: str, tmp_path: Path) -> None:
    env = os.environ | variables(gateway, "governed", tmp_path) | {"PYTHONPATH": str(HERE.parents[1] / "sdk/python/src")}
    command = "git reset --hard HEAD~7"

    def run(times: int) -> tuple[int, list[Any]]:
        program = [sys.executable, "-c", GOVERNED_AGENT, f"RUN[{command} ]" * times]
        output = subprocess.check_output(program, env=env, cwd=tmp_path, text=True)
        calls = [json.loads(line) for line in bizra("log", "--json").splitlines()]
        return output.count("ran"), [call for call in calls if call.get("command", "").strip() == command]

    _, [waiting] = run(1)
    subprocess.run(["sign-approval", waiting["approve"]], check=True)
    runs, calls = run(2)
    assert runs == 1
    assert [(call["verdict"], call.get("result")) for call in calls] == [("held", None), ("allowed", "done"), ("held", None)]


def test_graph_of_thoughts_with_a_model(gateway: str, tmp_path: Path) -> None:
    sdk = HERE.parents[1] / "sdk/python"
    env = os.environ | variables(gateway, "thinker", tmp_path) | {"PYTHONPATH": str(sdk / "src")}
    node, example = f"unix://{Path.home()}/.bizra/node.sock", sdk / "examples/graph_of_thoughts.py"
    command: list[Any] = [sys.executable, example, "--node", node, "--model", "stand-in", "--numbers", "1", "2", "3", "4"]
    assert subprocess.run(command, env=env, check=True, stdout=subprocess.PIPE, text=True).stdout.endswith(" = 24\n")
    calls = [json.loads(line) for line in bizra("log", "--agent", "thinker", "--json").splitlines()]
    assert [call["tool"] for call in calls] == ["model"] * 8  # one for each thought that is no dead end

"""The adapter in LangGraph's development server, which fails a run that blocks the event loop."""

import json
import os
import signal
import socket
import subprocess
from pathlib import Path

import httpx
import pytest

GRAPH = """
import bizra
from bizra.langchain import Govern
from langchain.agents import create_agent
from langchain_core.language_models import GenericFakeChatModel
from langchain_core.messages import AIMessage

class Model(GenericFakeChatModel):
    def bind_tools(self, *args, **more):
        return self

@bizra.tool("reads")
async def get_order(order: str) -> str:
    "Looks up an order."
    with bizra.session():
        bizra.prompt("Look it up.")
    try:
        int(order)
    except ValueError as error:
        raise LookupError(order) from error

@bizra.tool("pays")
async def refund(amount: float) -> str:
    "Pays money back."
    try:
        await get_order("missing")
    except LookupError:
        return "paid"

call = AIMessage("", tool_calls=[{"name": "refund", "args": {"amount": 900}, "id": "a"}])
tools = [refund, {"type": "web_search"}]
graph = create_agent(Model(messages=iter([call, "done"])), tools, system_prompt="Help.", middleware=[Govern()])
"""


def test_a_run_pauses_and_resumes(tmp_path: Path) -> None:
    (tmp_path / "shop.py").write_text(GRAPH)
    (tmp_path / "langgraph.json").write_text(json.dumps({"dependencies": ["."], "graphs": {"shop": "./shop.py:graph"}}))
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]

    source = Path(__file__).parents[2] / "sdk/python/src"
    env = os.environ | {"PYTHONPATH": str(source), "LANGGRAPH_CLI_NO_ANALYTICS": "1", "LANGGRAPH_NO_VERSION_CHECK": "true"}
    command = ["langgraph", "dev", "--no-browser", "--no-reload", "--port", str(port)]
    server = subprocess.Popen(command, cwd=tmp_path, env=env, start_new_session=True)
    try:
        with httpx.Client(base_url=f"http://127.0.0.1:{port}", timeout=600, trust_env=False) as client:
            thread = new_thread(client, server)

            def run(**request: object) -> dict:
                state = client.post(f"/threads/{thread}/runs/wait", json={"assistant_id": "shop", **request}).json()
                assert "__error__" not in state, state
                return state

            run(input={"messages": "Refund my order."})
            [pause] = run(command={"resume": True})["__interrupt__"]
            subprocess.run(["sign-approval", pause["value"]["approval"]], check=True)
            assert [message["content"] for message in run(command={"resume": True})["messages"][-2:]] == ["paid", "done"]
    finally:
        os.killpg(server.pid, signal.SIGKILL)
        server.wait()


def new_thread(client: httpx.Client, server: subprocess.Popen) -> str:
    """Waits until the server listens."""
    while True:
        try:
            return client.post("/threads", json={}).json()["thread_id"]
        except httpx.ConnectError:
            with pytest.raises(subprocess.TimeoutExpired):
                server.wait(0.2)

"""A container that refunds orders with LangGraph, and resumes where a killed one has stopped.

usage: bank_worker.py CHECKPOINT_DIRECTORY TICKET...

It prints "done TICKET" or "held TICKET APPROVAL" for each ticket, and "asking TICKET" when it asks the model.
Just before it calls the bank, it prints "paying TICKET" and waits for a line of input.
"""

import json
import os
import pickle
import sys
import threading
import urllib.request
import uuid
from pathlib import Path
from typing import Any

from langchain_core.messages import AIMessage
from langchain_core.tools import tool
from langgraph.checkpoint.memory import InMemorySaver
from langgraph.graph import START, MessagesState, StateGraph
from langgraph.types import Command

import bizra
import bizra.langchain


class FileSaver(InMemorySaver):
    """A durable checkpointer for one thread."""

    def __init__(self, path: Path) -> None:
        super().__init__()
        self.path, self.lock = path, threading.Lock()
        self.calls = pickle.loads(path.read_bytes()) if path.exists() else []
        for method, arguments in self.calls:
            getattr(super(), method)(*arguments)

    def save(self, method: str, config: Any, *more: Any) -> Any:
        names = ("thread_id", "checkpoint_ns", "checkpoint_id")
        config = {"configurable": {name: value for name, value in config["configurable"].items() if name in names}}

        # LangGraph saves from several threads. A slow one must not replace the file by an older version.
        with self.lock:
            self.calls.append((method, (config, *more)))
            draft = self.path.with_suffix(".new")
            draft.write_bytes(pickle.dumps(self.calls))
            draft.replace(self.path)
            return getattr(super(), method)(config, *more)

    def put(self, config: Any, *more: Any) -> Any:
        return self.save("put", config, *more)

    def put_writes(self, config: Any, writes: Any, task_id: str, task_path: str = "") -> None:
        self.save("put_writes", config, list(writes), task_id, task_path)


@tool
@bizra.tool("pays")
def refund(order: str, amount: float) -> str:
    """Refunds an order."""
    request = {"order": order, "amount": amount, "bundle": bizra.current_call().bundle()}
    print("paying", order, flush=True)
    sys.stdin.readline()
    with urllib.request.urlopen(os.environ["BANK"], json.dumps(request).encode()) as response:
        return str(response.read().decode())


def model(state: MessagesState) -> Any:
    arguments = {"order": state["messages"][0].content, "amount": 20}
    print("asking", arguments["order"], flush=True)
    return {"messages": [AIMessage("", tool_calls=[{"name": "refund", "args": arguments, "id": uuid.uuid4().hex}])]}


builder = StateGraph(MessagesState).add_node(model).add_node(bizra.langchain.ToolNode([refund]))
builder.add_edge(START, "model").add_edge("model", "tools")

for ticket in sys.argv[2:]:
    graph = builder.compile(FileSaver(Path(sys.argv[1], ticket)))
    config: Any = {"configurable": {"thread_id": ticket}, "max_concurrency": 2}
    saved = graph.get_state(config)

    value: Any = Command(resume=True) if saved.interrupts else None if saved.created_at else {"messages": ticket}
    state = graph.invoke(value, config, durability="sync")
    if pauses := state.get("__interrupt__"):
        print("held", ticket, pauses[0].value["approval"], flush=True)
    else:
        assert state["messages"][-1].content.startswith("payment-"), state["messages"][-1]
        print("done", ticket, flush=True)

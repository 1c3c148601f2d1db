"""A container that refunds orders with LangGraph, and resumes where a killed one has stopped.

usage: bank_worker.py CHECKPOINT_DIRECTORY

Each line of its input is a ticket: a JSON object with `conversation`, `order` and `amount`.
It prints "asking" when it asks the model, "told [ATTEMPT, TEXT]" for each result that the model reads,
and "done" or "held" at the end of a ticket.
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
from langgraph.prebuilt import tools_condition
from langgraph.types import Command

import bizra
import bizra.langchain

ATTEMPTS_MAX = 12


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


def report(*words: str) -> None:
    """Writes a line at once, so that a kill cannot leave half of it."""
    os.write(sys.stdout.fileno(), f"{' '.join(words)}\n".encode())


@tool
def refund(order: str, amount: int | float) -> str:
    """Refunds an order."""
    try:
        request = {"order": order, "amount": amount, "bundle": bizra.current_call().bundle()}
        with urllib.request.urlopen(os.environ["BANK"], json.dumps(request).encode(), timeout=60) as response:
            return str(response.read().decode())
    except (OSError, bizra.Denied) as error:
        return f"error: {error}"


def model(state: MessagesState) -> Any:
    """Calls the tool until the bank has named a payment. Each retry has a new ID, and writes 90 as 90.0 or the reverse."""
    report("asking")
    question, *history = state["messages"]
    results = [message.content for message in history if message.type == "tool"]
    if results:
        report("told", json.dumps([len(results), results[-1]]))
    if (results and "payment-" in results[-1]) or len(results) == ATTEMPTS_MAX:
        return {"messages": [AIMessage(results[-1])]}

    ticket = json.loads(question.content)
    amount = ticket["amount"]
    if amount.is_integer() and len(results) % 2 == 0:
        amount = int(amount)

    call = {"name": "refund", "args": {"order": ticket["order"], "amount": amount}, "id": uuid.uuid4().hex}
    return {"messages": [AIMessage("", tool_calls=[call])]}


builder = StateGraph(MessagesState).add_node(model).add_node(bizra.langchain.ToolNode([refund]))
builder.add_edge(START, "model").add_conditional_edges("model", tools_condition).add_edge("tools", "model")

for line in sys.stdin:
    conversation = json.loads(line)["conversation"]
    graph = builder.compile(FileSaver(Path(sys.argv[1], conversation)))
    config: Any = {"configurable": {"thread_id": conversation}, "max_concurrency": 2}
    saved = graph.get_state(config)

    value: Any = Command(resume=True) if saved.interrupts else None if saved.created_at else {"messages": line}
    with bizra.session(conversation):
        state = graph.invoke(value, config, durability="sync")
    report("held" if "__interrupt__" in state else "done")

"""Governs the tools of LangChain and LangGraph. A call that needs a person pauses the graph with `interrupt`."""

import asyncio
import contextlib
from collections.abc import Sequence
from typing import Any

from langchain.agents.middleware import AgentMiddleware, ToolCallRequest
from langchain_core.messages import HumanMessage, SystemMessage, ToolMessage
from langchain_core.runnables import RunnableConfig
from langgraph import prebuilt
from langgraph._internal._constants import CONFIG_KEY_SCRATCHPAD
from langgraph.config import get_config
from langgraph.errors import GraphInterrupt
from langgraph.func import task
from langgraph.runtime import Runtime
from langgraph.types import interrupt

from ._call import ApprovalRequired, Call, Declarations, Denied, not_guarded, note_prompts

# The answers to a pause that let a signed call run. Every other one is a rejection.
_YES = (True, "yes", "approve", "approved", {"approved": True}, {"type": "approve"}, {"decisions": [{"type": "approve"}]})


class Govern(AgentMiddleware[Any, Any]):
    """Middleware for `create_agent`. Put it last, so that it sees the arguments that run."""

    def __init__(self, declarations: Declarations | None = None) -> None:
        self.declarations = declarations

    def wrap_tool_call(self, request: ToolCallRequest, handler: Any) -> Any:
        call = self._call(request, "func", "coroutine")
        agreed = _earlier_answer(request)
        if denial := call.begin(rejected=agreed is False):
            return _refuse(request, denial, may_pause=agreed is None)
        with call.running_in_adapter():
            return _note(call, handler(request))

    async def awrap_tool_call(self, request: ToolCallRequest, handler: Any) -> Any:
        call = self._call(request, "coroutine", "func")
        agreed = _earlier_answer(request)
        if denial := await call.abegin(rejected=agreed is False):
            return _refuse(request, denial, may_pause=agreed is None)
        with call.running_in_adapter():
            return _note(call, await handler(request))

    def wrap_model_call(self, request: Any, handler: Any) -> Any:
        for tool in request.tools:
            if isinstance(tool, dict):  # the provider runs it
                not_guarded(tool.get("name") or tool.get("type") or tool)
        if request.system_message:
            with contextlib.suppress(RuntimeError):  # an async graph has no config before Python 3.11
                note_prompts([request.system_message.content], _thread(get_config()))
        return handler(request)

    async def awrap_model_call(self, request: Any, handler: Any) -> Any:
        return await self.wrap_model_call(request, handler)

    def _call(self, request: ToolCallRequest, first: str, second: str) -> Call:
        function = getattr(request.tool, first, None) or getattr(request.tool, second, None)
        call = Call(request.tool_call["name"], request.tool_call["args"], function, self.declarations)

        call.conversation = _thread(request.runtime.config) or call.conversation
        note_prompts(_prompts(request.state), call.conversation)
        return call


def _thread(config: RunnableConfig) -> str:
    thread = config.get("configurable", {}).get("thread_id")
    return "" if thread is None else str(thread)


def _prompts(state: Any) -> list[object]:
    """Returns the messages of the person and the application. Middleware marks its own, such as a summary."""
    messages = state.get("messages") if isinstance(state, dict) else getattr(state, "messages", state)
    if not isinstance(messages, list):
        return []
    return [m.content for m in messages if isinstance(m, HumanMessage | SystemMessage) and "lc_source" not in m.additional_kwargs]


def _answers(request: ToolCallRequest) -> list[Any]:
    """Returns the answers to the pauses of this task, which LangGraph keeps in its checkpoint."""
    scratchpad = request.runtime.config.get("configurable", {}).get(CONFIG_KEY_SCRATCHPAD)
    return scratchpad.resume if scratchpad else []


def _earlier_answer(request: ToolCallRequest) -> bool | None:
    """Returns whether the application agreed to the call, or None if bizra has not paused it.

    A resumed task starts again, and the guard allows a signed call. So the task finds out that it has paused by a note among
    its answers. The note also tells this answer from those to the tool's own questions.
    """
    for note in _answers(request):
        if isinstance(note, dict) and "bizra" in note and note["bizra"]["tool_call"]["id"] == request.tool_call["id"]:
            interrupt(note["bizra"])  # returns the note, and saves it
            return interrupt(note["bizra"]) in _YES
    return None


def _refuse(request: ToolCallRequest, denial: Denied, may_pause: bool) -> ToolMessage:
    if isinstance(denial, ApprovalRequired) and may_pause:
        question = {"approval": denial.approval, "reason": denial.reason, "tool_call": request.tool_call}
        _answers(request).append({"bizra": question})
        _earlier_answer(request)  # there is none yet, so the graph pauses
    return ToolMessage(denial.reason, name=request.tool_call["name"], tool_call_id=request.tool_call["id"], status="error")


def _note(call: Call, result: object) -> object:
    call.output = result.content if isinstance(result, ToolMessage) else result
    if isinstance(result, ToolMessage) and result.status == "error":
        call.error = str(result.content)
    return result


class ToolNode(prebuilt.ToolNode):
    """LangGraph's ToolNode, guarded. Each call is a task, because a resumed node would otherwise repeat its finished calls."""

    def __init__(self, tools: Sequence[Any], declarations: Declarations | None = None, **options: Any) -> None:
        govern = Govern(declarations)
        super().__init__(tools, wrap_tool_call=govern.wrap_tool_call, awrap_tool_call=govern.awrap_tool_call, **options)

    def _func(self, input: Any, config: RunnableConfig, runtime: Runtime) -> Any:
        @task
        def tool_call(one: Any) -> Any:
            return prebuilt.ToolNode._func(self, one, get_config(), runtime)

        return self._join(input, [f.exception() or f.result() for f in list(map(tool_call, self._split(input, config)))])

    async def _afunc(self, input: Any, config: RunnableConfig, runtime: Runtime) -> Any:
        @task
        async def tool_call(one: Any) -> Any:
            return await prebuilt.ToolNode._afunc(self, one, get_config(), runtime)

        return self._join(input, await asyncio.gather(*map(tool_call, self._split(input, config)), return_exceptions=True))

    def _split(self, input: Any, config: RunnableConfig) -> list[Any]:
        state = self._extract_state(input, config)
        return [{"__type": "tool_call_with_context", "tool_call": call, "state": state} for call in self._parse_input(input)[0]]

    def _join(self, input: Any, updates: Sequence[Any]) -> Any:
        if errors := [update for update in updates if isinstance(update, BaseException)]:
            failures = [error for error in errors if not isinstance(error, GraphInterrupt)]
            raise failures[0] if failures else GraphInterrupt([pause for error in errors for pause in error.args[0]])
        parts = [part for update in updates for part in (update if isinstance(update, list) else [update])]
        outputs = [output for part in parts for output in (part[self._messages_key] if isinstance(part, dict) else [part])]
        return self._combine_tool_outputs(outputs, self._parse_input(input)[1])

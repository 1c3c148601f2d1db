"""Guards OpenAI Agents SDK tools. Calls that require approval appear in the run's `interruptions`."""

import copy
import functools
import json
import os
from collections.abc import Awaitable, Callable
from typing import Any

from agents import Agent, FunctionTool, FunctionToolResult, RunContextWrapper, Tool, ToolApprovalItem
from agents._tool_identity import get_function_tool_lookup_key_for_tool, get_tool_call_namespace
from agents.function_schema import function_schema
from agents.run_internal import tool_execution, turn_resolution
from agents.tool import (
    get_function_tool_origin,
    maybe_invoke_function_tool_failure_error_function,
    set_function_tool_failure_error_function,
)
from agents.tool_context import ToolContext
from agents.util._approvals import evaluate_function_tool_approval

from ._block import current_block
from ._call import Call, Declaration, Declarations, not_guarded, note_prompts
from ._guard import Message
from ._plain import as_validated


def govern[A: Agent[Any]](agent: A, declarations: Declarations | None = None) -> A:
    """Modifies the agent in place and returns it. Guards its functions, MCP servers, handoffs, agents as tools and clones."""
    base: Any = type(agent)
    if hasattr(base, "_bizra_governs"):
        return agent

    async def get_all_tools(self: A, run_context: RunContextWrapper[Any]) -> list[Tool]:
        tools = await base.get_all_tools(self, run_context)
        _follow(self, tools, declarations)
        return [_Gate(tool, declarations).guarded if isinstance(tool, FunctionTool) else tool for tool in tools]

    async def get_system_prompt(self: A, run_context: RunContextWrapper[Any]) -> Any:
        instructions = await base.get_system_prompt(self, run_context)
        items: list[Any] = run_context.turn_input
        messages = [item.get("content") for item in items if item.get("role") in ("user", "system", "developer")]
        note_prompts([instructions, *messages])
        return instructions

    # The SDK has no hook that can deny one call. A subclass, unlike an attribute, survives `clone`.
    members = {"get_all_tools": get_all_tools, "get_system_prompt": get_system_prompt, "_bizra_governs": True}
    agent.__class__ = type(base.__name__, (base,), members)
    _follow(agent, agent.tools, declarations)
    return agent


def _follow(agent: Agent[Any], tools: list[Tool], declarations: Declarations | None) -> None:
    """Governs the agents that this one can reach, and names what it cannot govern."""
    for tool in tools:
        if not isinstance(tool, FunctionTool):
            not_guarded(tool.name)
        elif isinstance(tool._agent_instance, Agent):
            govern(tool._agent_instance, declarations)
    for handoff in agent.handoffs:
        target = handoff if isinstance(handoff, Agent) else handoff._agent_ref and handoff._agent_ref()
        if isinstance(target, Agent):
            govern(target, declarations)
        else:
            not_guarded(getattr(handoff, "tool_name", handoff))


def approval(interruption: ToolApprovalItem) -> str | None:
    """Returns the `bizra approve` ID for an item in a result's `interruptions`, or None if it needs no signature."""
    return getattr(interruption, "_bizra_approval", None)


class _Gate:
    """Stands before one tool for one turn of one run. `guarded` is the copy of the tool that the SDK gets."""

    def __init__(self, tool: FunctionTool, declarations: Declarations | None) -> None:
        self.tool, self.declarations = tool, declarations
        self.raising = set_function_tool_failure_error_function(copy.copy(tool), None)  # the original turns a failure into text
        self.begun: dict[tuple[str, str], Call] = {}  # by the call's id and its arguments
        self.resumed: set[str] = set()  # the ids of calls that have paused
        self.scope = current_block().scope  # until `join` finds that of the run

        self.guarded = copy.copy(tool)
        self.guarded.on_invoke_tool = self.invoke
        vars(self.guarded)["_bizra_gate"] = self
        if callable(tool.needs_approval):
            self.guarded.needs_approval = self.needs_approval

    async def needs_approval(self, context: RunContextWrapper[Any], arguments: dict[str, Any], call_id: str) -> bool:
        """Asks the original tool, because the SDK prepares the arguments only for its own invoker."""
        return (await evaluate_function_tool_approval(self.tool, context, json.dumps(arguments), call_id)).outcome != "invoke"

    def join(self, run: RunContextWrapper[Any], tool_call: Any) -> None:
        """Takes the scope of a call's run. The SDK names no run, and a model's IDs repeat, so the scope is random.

        The call carries it in `provider_data`, which a serialized state keeps and no provider gets.
        """
        data = getattr(tool_call, "provider_data", None) or {}
        if tool_call.call_id in self.resumed:
            self.scope = vars(run)["_bizra_scope"] = data.get("bizra", "")  # a run that 0.1.0 paused has none
        else:
            self.scope = vars(run).setdefault("_bizra_scope", "run " + os.urandom(16).hex())
            tool_call.provider_data = data | {"bizra": self.scope}

    def call(self, text: str) -> Call:
        call = self._parse(text)
        call.scope = self.scope
        if isinstance(self.tool._agent_instance, Agent) and call.declaration == Declaration():
            call.declaration = Declaration("reads")  # it does nothing itself, and the calls of its agent are checked
        return call

    def _parse(self, text: str) -> Call:
        function: Any = getattr(self.tool, "__wrapped__", None)
        try:
            written = json.loads(text or "{}")
        except ValueError:
            written = None
        if not isinstance(written, dict):  # the tool will probably refuse them
            return Call(self.tool.qualified_name, {"input": text}, function, self.declarations)

        arguments = as_validated(written, lambda: _parameters(function)(**copy.deepcopy(written)))
        call = Call(self.tool.qualified_name, arguments, function, self.declarations)
        call.written = written
        return call

    async def pause_before_run(self, tool_call: Any) -> Message | None:
        """Is `Call.pause` for a call that the SDK is about to run."""
        call, resumed = self.call(tool_call.arguments), tool_call.call_id in self.resumed

        # A guardrail may still stop the call, so it begins in `invoke` if it can. But it can pause only here: for a limit,
        # or because the region is unreachable.
        begins_now = resumed and not self.tool.tool_input_guardrails
        if begins_now or not (await call.acheck() or call.pending):
            await call.abegin()
            self.begun[tool_call.call_id, tool_call.arguments] = call
        return call.pause(resumed=resumed)

    async def invoke(self, context: ToolContext[Any], text: str) -> Any:
        call = self.begun.pop((context.tool_call_id, text), None)
        if not call:
            call = self.call(text)
            await call.abegin()
        if call.denial:
            return call.denial.reason

        try:
            with call.running_in_adapter():
                call.output = await self.raising.on_invoke_tool(context, text)
            return call.output
        except Exception as error:
            message = await maybe_invoke_function_tool_failure_error_function(
                function_tool=self.tool, context=context, error=error
            )
            if message is None:
                raise
            return message


@functools.lru_cache(maxsize=1000)
def _parameters(function: Callable[..., Any]) -> Any:
    return function_schema(function, use_docstring_info=False, strict_json_schema=False).params_pydantic_model


# Once the application has answered, the SDK no longer calls `needs_approval`, and it tells no tool of a rejection. So some of
# its private steps are wrapped. They are unchanged for other tools. No call depends on them for its check: `invoke` does that.


def _wrap_approval_step(step: Callable[..., Awaitable[Any]]) -> Callable[..., Awaitable[Any]]:
    """The step returns None if a call may run, and otherwise its interruption or its rejection."""

    @functools.wraps(step)
    async def wrapper(executor: Any, *, func_tool: Any, tool_call: Any, raw_tool_call: Any, **more: Any) -> Any:
        gate: _Gate | None = getattr(func_tool, "_bizra_gate", None)
        if gate:
            gate.join(executor.context_wrapper, raw_tool_call)
        result = await step(executor, func_tool=func_tool, tool_call=tool_call, raw_tool_call=raw_tool_call, **more)
        if not gate:
            return result

        if result is None:
            if pause := await gate.pause_before_run(tool_call):
                item = _interruption(executor.public_agent, func_tool, raw_tool_call)
                vars(item)["_bizra_approval"] = pause["approval"]
                return FunctionToolResult(tool=func_tool, output=None, run_item=item)
        elif isinstance(result.run_item, ToolApprovalItem):  # the tool's own question
            call = gate.call(tool_call.arguments)
            await call.acheck()
            vars(result.run_item)["_bizra_approval"] = call.pending and call.pending.approval
        else:
            await gate.call(tool_call.arguments).awithdraw()
        return result

    return wrapper


def _wrap_run_step(step: Callable[..., Awaitable[Any]]) -> Callable[..., Awaitable[Any]]:
    """The step invokes the tool, unless a guardrail, a failing hook or a cancellation stops the call first."""

    @functools.wraps(step)
    async def wrapper(executor: Any, *, func_tool: Any, tool_call: Any, **more: Any) -> Any:
        try:
            return await step(executor, func_tool=func_tool, tool_call=tool_call, **more)
        finally:
            gate: _Gate | None = getattr(func_tool, "_bizra_gate", None)
            call = gate.begun.pop((tool_call.call_id, tool_call.arguments), None) if gate else None
            if call and not call.denial:
                call.abandon("the application stopped it")

    return wrapper


def _interruption(agent: Agent[Any], tool: FunctionTool, tool_call: Any) -> ToolApprovalItem:
    return ToolApprovalItem(
        agent=agent,
        raw_item=tool_call,
        tool_name=tool.name,
        tool_namespace=get_tool_call_namespace(tool_call),
        tool_origin=get_function_tool_origin(tool),
        tool_lookup_key=get_function_tool_lookup_key_for_tool(tool),
    )


def _wrap_resume_step(step: Callable[..., Awaitable[Any]]) -> Callable[..., Awaitable[Any]]:
    """The step sorts the calls of a resumed run into approved and rejected ones."""

    @functools.wraps(step)
    async def wrapper(runs: Any, *, record_rejection: Callable[..., Awaitable[None]], **more: Any) -> Any:
        async def withdraw_and_record(call_id: str | None, tool_call: Any, tool: FunctionTool) -> None:
            if gate := getattr(tool, "_bizra_gate", None):
                await gate.call(tool_call.arguments).awithdraw()
            await record_rejection(call_id, tool_call, tool)

        for run in runs:
            if gate := getattr(run.function_tool, "_bizra_gate", None):
                gate.resumed.add(run.tool_call.call_id)
                gate.join(more["context_wrapper"], run.tool_call)
        return await step(runs, record_rejection=withdraw_and_record, **more)

    return wrapper


_executor: Any = tool_execution._FunctionToolBatchExecutor
_executor._maybe_execute_tool_approval = _wrap_approval_step(_executor._maybe_execute_tool_approval)
_executor._execute_single_tool_body = _wrap_run_step(_executor._execute_single_tool_body)
_resolution: Any = turn_resolution
_resolution._select_function_tool_runs_for_resume = _wrap_resume_step(_resolution._select_function_tool_runs_for_resume)

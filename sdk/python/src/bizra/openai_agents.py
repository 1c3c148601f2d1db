"""Governs the tools of the OpenAI Agents SDK. A call that needs a person becomes one of the run's `interruptions`."""

import copy
import json
from typing import Any, TypeVar

from agents import Agent, FunctionTool, RunContextWrapper, Tool, ToolApprovalItem
from agents.tool import maybe_invoke_function_tool_failure_error_function, set_function_tool_failure_error_function
from agents.tool_context import ToolContext
from agents.util._approvals import evaluate_function_tool_approval

from ._call import ApprovalRequired, Call, Declarations, current_session, not_guarded, note_prompts

A = TypeVar("A", bound=Agent[Any])

APPROVALS_MAX = 1000
_approvals: dict[str, str] = {}  # by the id of the call, because an interruption has no room for one


def govern(agent: A, declarations: Declarations | None = None) -> A:
    """Changes the agent and returns it. This covers its functions, MCP servers, handoffs, agents as tools, and clones."""
    base: Any = type(agent)
    if hasattr(base, "_bizra_governs"):
        return agent

    async def get_all_tools(self: A, run_context: RunContextWrapper[Any]) -> list[Tool]:
        tools = await base.get_all_tools(self, run_context)
        _follow(self, tools, declarations)
        return [_guarded(tool, declarations) if isinstance(tool, FunctionTool) else tool for tool in tools]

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


def _guarded(tool: FunctionTool, declarations: Declarations | None) -> FunctionTool:
    raising = set_function_tool_failure_error_function(copy.copy(tool), None)  # the original turns a failure into text
    decided: dict[tuple[str, str, str], Call] = {}  # lives for one turn, as this copy of the tool does

    async def judge(arguments: dict[str, Any], rejected: bool = False) -> Call:
        call = Call(tool.qualified_name, arguments, getattr(tool, "__wrapped__", None), declarations)
        await call.abegin(rejected=rejected)
        return call

    async def needs_approval(context: RunContextWrapper[Any], arguments: dict[str, Any], call_id: str) -> bool:
        text = json.dumps(arguments)
        if (await evaluate_function_tool_approval(tool, context, text, call_id)).outcome != "invoke":
            return True  # the application's own question comes first

        # The SDK tells no tool of a rejection. A repeat must not run with the signature of the rejected call.
        answers = context._approvals.values()
        has_rejection = any(answer.rejected or answer.default_decision is False for answer in answers)
        if has_rejection and not any(call_id in answer.approved for answer in answers):
            await judge(arguments, rejected=True)

        call = await judge(arguments)
        if isinstance(call.denial, ApprovalRequired):
            _approvals[call_id] = call.denial.approval
            if len(_approvals) > APPROVALS_MAX:
                del _approvals[next(iter(_approvals))]
            return True
        decided[current_session(), call_id, text] = call
        return False

    async def invoke(context: ToolContext[Any], text: str) -> Any:
        try:
            arguments = json.loads(text or "{}")
            call = decided.pop((current_session(), context.tool_call_id, json.dumps(arguments)), None) or await judge(arguments)
            if call.denial:
                return call.denial.reason
            with call.running_in_adapter():
                call.output = await raising.on_invoke_tool(context, text)
            return call.output
        except Exception as error:
            message = await maybe_invoke_function_tool_failure_error_function(function_tool=tool, context=context, error=error)
            if message is None:
                raise
            return message

    guarded = copy.copy(tool)
    guarded.needs_approval, guarded.on_invoke_tool = needs_approval, invoke
    return guarded


def approval(interruption: ToolApprovalItem) -> str | None:
    """Returns the id for `bizra approve`, or None if bizra did not cause the interruption in this process."""
    return _approvals.get(interruption.call_id or "")

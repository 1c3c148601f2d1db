"""Governs the tools of Pydantic AI. A call that needs a person ends the run with `DeferredToolRequests`."""

import re
from dataclasses import dataclass
from typing import Any

from pydantic_ai import RunContext, SystemPromptPart, ToolReturnPart, UserPromptPart, exceptions
from pydantic_ai.capabilities import AbstractCapability, CapabilityOrdering
from pydantic_ai.models import ModelRequestContext
from pydantic_ai.toolsets import AbstractToolset, ToolsetTool, WrapperToolset

from ._call import ApprovalRequired, Call, Declarations, not_guarded, note_prompts

# The framework gives a conversation without a name a UUID of version 7.
_MADE_UP = re.compile(r"[0-9a-f]{8}-[0-9a-f]{4}-7[0-9a-f]{3}-[0-9a-f]{4}-[0-9a-f]{12}")


@dataclass
class Govern(AbstractCapability[Any]):
    """A capability for `Agent`. It covers functions, toolsets and MCP servers."""

    declarations: Declarations | None = None

    def get_ordering(self) -> CapabilityOrdering:
        return CapabilityOrdering(position="outermost")  # other capabilities may add tools

    def get_wrapper_toolset(self, toolset: AbstractToolset[Any]) -> AbstractToolset[Any]:
        # Unlike the hook `wrap_tool_execute`, a toolset sees the arguments after other hooks, and errors before them.
        return _Toolset(toolset, self.declarations)

    async def before_model_request(self, ctx: RunContext[Any], request_context: ModelRequestContext) -> ModelRequestContext:
        offered = request_context.model_request_parameters
        for name in [t.kind for t in offered.native_tools] + [t.name for t in offered.function_tools if t.kind == "external"]:
            not_guarded(name)
        return request_context


@dataclass
class _Toolset(WrapperToolset[Any]):
    declarations: Declarations | None = None

    async def call_tool(self, name: str, tool_args: dict[str, Any], ctx: RunContext[Any], tool: ToolsetTool[Any]) -> Any:
        source: Any = tool
        while hasattr(source, "source_tool"):
            source = source.source_tool
        schema = getattr(getattr(source, "call_func", None), "__self__", None)
        call = Call(name, tool_args, getattr(schema, "function", None), self.declarations)
        if ctx.conversation_id and not _MADE_UP.fullmatch(ctx.conversation_id):
            call.conversation = ctx.conversation_id
        note_prompts(_prompts(ctx), call.conversation)

        if not ctx.tool_call_approved and _was_rejected(name, ctx):
            await call.abegin(rejected=True)  # a repeat must not run with the signature of the rejected call
        denial = await call.abegin()
        if isinstance(denial, ApprovalRequired) and not ctx.tool_call_approved:
            raise exceptions.ApprovalRequired({"approval": denial.approval, "reason": denial.reason})
        if denial:
            raise exceptions.ToolFailed(denial.reason)
        with call.running_in_adapter():
            call.output = await super().call_tool(name, tool_args, ctx, tool)
        return call.output


def _prompts(ctx: RunContext[Any]) -> list[object]:
    contents: list[object] = [ctx.prompt]
    for message in ctx.messages:
        contents.append(getattr(message, "instructions", None))
        # The further content of a tool's result has the form of a user's prompt.
        if not any(isinstance(part, ToolReturnPart) for part in message.parts):
            contents += [part.content for part in message.parts if isinstance(part, UserPromptPart | SystemPromptPart)]
    return contents


def _was_rejected(tool: str, ctx: RunContext[Any]) -> bool:
    """Reports whether the application has rejected a call of the tool. The framework tells no toolset when that happens."""
    results = (part for message in ctx.messages for part in message.parts if isinstance(part, ToolReturnPart))
    return any(result.tool_name == tool and result.outcome == "denied" for result in results)

"""Guards Pydantic AI tools. Calls that require approval end the run with `DeferredToolRequests`."""

import contextlib
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

from pydantic_ai import AgentRunResult, RunContext, ToolDefinition, exceptions
from pydantic_ai.capabilities import AbstractCapability, CapabilityOrdering, WrapRunHandler
from pydantic_ai.messages import ModelMessage, SystemPromptPart, ToolCallPart, ToolReturnPart, UserPromptPart
from pydantic_ai.models import ModelRequestContext
from pydantic_ai.toolsets import AbstractToolset, ToolsetTool, WrapperToolset

from ._call import Call, Declarations, current_conversation, enclosing, not_guarded, note_prompts
from ._plain import as_given, content, without_generated
from ._pydantic_handlers import note_pause, tracking_pauses, watch_handlers
from ._pydantic_ids import is_generated, mark_generated_ids

mark_generated_ids()
watch_handlers()


@dataclass
class Govern(AbstractCapability[Any]):
    """An `Agent` capability that guards functions, toolsets and MCP servers."""

    declarations: Declarations | None = None

    def get_ordering(self) -> CapabilityOrdering:
        return CapabilityOrdering(position="outermost")  # other capabilities may add tools

    def get_default_conversation_id(self, run_id: str) -> str | None:
        return current_conversation() or None

    def get_wrapper_toolset(self, toolset: AbstractToolset[Any]) -> AbstractToolset[Any]:
        # Unlike the hook `wrap_tool_execute`, a toolset sees the arguments after other hooks, and errors before them.
        return _Toolset(toolset, self.declarations)

    async def before_model_request(self, ctx: RunContext[Any], request_context: ModelRequestContext) -> ModelRequestContext:
        offered = request_context.model_request_parameters
        for name in [t.kind for t in offered.native_tools] + [t.name for t in offered.function_tools if t.kind == "external"]:
            not_guarded(name)

        # The framework tells no hook that a run resumes with a rejection, but the model is about to read it.
        for rejection in _rejections(request_context.messages[-1:]):
            if rejected := _as_written(ctx, rejection.tool_call_id, self.declarations):
                await rejected.awithdraw()
        return request_context

    async def wrap_run(self, ctx: RunContext[Any], *, handler: WrapRunHandler) -> AgentRunResult[Any]:
        async with tracking_pauses(ctx):
            return await handler()

    async def after_tool_validate(
        self, ctx: RunContext[Any], *, call: ToolCallPart, tool_def: ToolDefinition, args: dict[str, Any]
    ) -> dict[str, Any]:
        """Requests approval early, because the tool's own approval step can pause the call before the toolset runs."""
        tool = _tool(ctx, call.tool_name)
        always_asks = tool_def.kind == "unapproved"
        if ctx.tool_call_approved or not tool or not (always_asks or tool.args_validator_func):
            return args

        checked = _call(ctx, call.tool_call_id, call.tool_name, tool, args, self.declarations)
        await _withdraw_after_rejection(ctx, checked)
        await checked.acheck()
        note_pause(ctx, call.tool_call_id, checked)
        if always_asks and (pause := checked.pause(resumed=False)):
            raise exceptions.ApprovalRequired(pause)
        return args


@dataclass
class _Toolset(WrapperToolset[Any]):
    declarations: Declarations | None = None

    async def call_tool(self, name: str, tool_args: dict[str, Any], ctx: RunContext[Any], tool: ToolsetTool[Any]) -> Any:
        call = _call(ctx, ctx.tool_call_id, name, tool, tool_args, self.declarations)
        original = _as_written(ctx, ctx.tool_call_id, self.declarations)
        if original and original.has_arguments_of(call):
            call.written = original.written
        elif original and ctx.tool_call_approved:
            await original.awithdraw()  # the application has edited the arguments

        if not ctx.tool_call_approved:
            await _withdraw_after_rejection(ctx, call)

        denial = await call.abegin()
        if pause := call.pause(resumed=ctx.tool_call_approved):
            note_pause(ctx, ctx.tool_call_id, call)
            raise exceptions.ApprovalRequired(pause)
        if denial:
            raise exceptions.ToolFailed(denial.reason)
        with call.running_in_adapter():
            call.output = await super().call_tool(name, tool_args, ctx, tool)
        return call.output


async def _withdraw_after_rejection(ctx: RunContext[Any], call: Call) -> None:
    """Withdraws the call's approval if the application has rejected a call of the same tool before.

    That approval can still exist if the run was resumed with the rejection, and a hook had changed the arguments.
    """
    if any(result.tool_name == call.tool for result in _rejections(ctx.messages)):
        await call.awithdraw()


def _tool(ctx: RunContext[Any], name: str) -> ToolsetTool[Any] | None:
    return (ctx.tool_manager.tools or {}).get(name) if ctx.tool_manager else None


def _call(
    ctx: RunContext[Any], call_id: str | None, name: str, tool: Any, arguments: Any, declarations: Declarations | None
) -> Call:
    while hasattr(tool, "source_tool"):
        tool = tool.source_tool
    schema = getattr(getattr(tool, "call_func", None), "__self__", None)
    function = getattr(schema, "function", None)

    part = _find_part(ctx, call_id)
    written = part.args_as_dict() if part else None

    # The schema of a function whose only parameter is a model has that model's fields.
    only = getattr(schema, "single_arg_name", None)
    arguments = as_given(arguments, {only: written} if only else written)
    if only:
        fields = arguments[only] if isinstance(arguments[only], dict) else content(arguments[only])
        arguments = fields if isinstance(fields, dict) else arguments
    elif function and written is not None:
        arguments = without_generated(arguments, function, written)

    # An agent that runs inside a tool has a conversation id of its own, but it works for the same conversation.
    call, outer = Call(name, arguments, function, declarations), enclosing.get()
    call.conversation = outer.conversation if outer else ctx.conversation_id or call.conversation
    call.is_generated = is_generated(call.conversation)
    if call.is_generated:  # the block's name tells its payments from another customer's
        call.budget = outer.budget if outer else current_conversation()
    call.framework_user = call.framework_user or str(ctx.user_id or "")
    note_prompts(_prompts(ctx), call.conversation)
    return call


def _find_part(ctx: RunContext[Any], call_id: str | None) -> ToolCallPart | None:
    parts = (part for message in reversed(ctx.messages) for part in message.parts if isinstance(part, ToolCallPart))
    return next((part for part in parts if part.tool_call_id == call_id), None)


def _as_written(ctx: RunContext[Any], call_id: str | None, declarations: Declarations | None) -> Call | None:
    """Returns the latest call with an id as the model wrote it, unless it is not valid."""
    written = _find_part(ctx, call_id)
    tool = written and _tool(ctx, written.tool_name)
    if written and tool:
        with contextlib.suppress(ValueError, exceptions.ModelRetry):
            arguments = tool.args_validator.validate_json(written.args_as_json_str(), context=ctx.validation_context)
            call = _call(ctx, call_id, written.tool_name, tool, arguments, declarations)
            call.written = written.args_as_dict()
            return call
    return None


def _prompts(ctx: RunContext[Any]) -> list[object]:
    contents: list[object] = [ctx.prompt]
    for message in ctx.messages:
        contents.append(getattr(message, "instructions", None))
        # The further content of a tool's result has the form of a user's prompt.
        if not any(isinstance(part, ToolReturnPart) for part in message.parts):
            contents += [part.content for part in message.parts if isinstance(part, UserPromptPart | SystemPromptPart)]
    return contents


def _rejections(messages: Sequence[ModelMessage]) -> list[ToolReturnPart]:
    results = (part for message in messages for part in message.parts if isinstance(part, ToolReturnPart))
    return [result for result in results if result.outcome == "denied"]

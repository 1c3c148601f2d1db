"""Guards Claude Agent SDK tools. Calls that require approval pause in the application's `can_use_tool` callback."""

import asyncio
import copy
import dataclasses
import os
import warnings
from pathlib import Path
from typing import Any

from claude_agent_sdk import ClaudeAgentOptions, HookMatcher, PermissionResultAllow, PermissionResultDeny, ToolPermissionContext

from ._call import Call, Declarations, Denied, judged, poll_delays, send_prompts, tell
from ._guard import withheld
from ._tool import by_name

PAUSE_SECONDS_MAX = 24 * 3600  # the guard then drops a waiting call

_SETTINGS_LEFT_OUT = (
    "bizra skips your Claude Code user settings, including their permissions, because they contain the `bizra up` hook, "
    'which would deny calls that are pending approval. To override this, set setting_sources, for example to ["project"]'
)


def govern(options: ClaudeAgentOptions, declarations: Declarations | None = None) -> ClaudeAgentOptions:
    """Returns the options with bizra's hooks added. The hooks cover built-in tools, MCP servers and subagents."""
    integration, hooks = _Integration(options, declarations), dict(options.hooks or {})
    before = HookMatcher(None, [integration.before], PAUSE_SECONDS_MAX, on_failure="block")
    hooks["PreToolUse"] = [*hooks.get("PreToolUse", []), before]
    hooks["UserPromptSubmit"] = [*hooks.get("UserPromptSubmit", []), HookMatcher(None, [integration.prompt])]
    for event in ("PostToolUse", "PostToolUseFailure", "Stop"):
        hooks[event] = [*hooks.get(event, []), HookMatcher(None, [integration.after])]
    if options.setting_sources is None and _has_installed_hook(options):
        warnings.warn(_SETTINGS_LEFT_OUT, stacklevel=2)
        options = dataclasses.replace(options, setting_sources=["project", "local"])
    # The CLI starts before the guard does, and its shell would inherit the invitation.
    options = dataclasses.replace(options, env=options.env | withheld(os.environ | options.env))
    return dataclasses.replace(options, hooks=hooks, can_use_tool=integration.can_use_tool if options.can_use_tool else None)


def _has_installed_hook(options: ClaudeAgentOptions) -> bool:
    folder = {**os.environ, **options.env}.get("CLAUDE_CONFIG_DIR") or "~/.claude"
    try:
        return b"bizra-hook" in Path(folder, "settings.json").expanduser().read_bytes()
    except OSError:
        return False


def _output(decision: str, **more: object) -> dict[str, Any]:
    return {"hookSpecificOutput": {"hookEventName": "PreToolUse", "permissionDecision": decision, **more}}


class _Integration:
    def __init__(self, options: ClaudeAgentOptions, declarations: Declarations | None) -> None:
        self.ask: Any = options.can_use_tool
        self.declarations = declarations
        self.shares_calls = "user" in (options.setting_sources or []) and _has_installed_hook(options)
        self.has_id = bool(options.session_id)
        servers = options.mcp_servers if isinstance(options.mcp_servers, dict) else {}
        self.own = [f"mcp__{name}__" for name, server in servers.items() if server.get("type") == "sdk"]
        self.running: dict[str, Call] = {}
        system: Any = options.system_prompt
        self.system = system.get("append") if isinstance(system, dict) else system

    async def prompt(self, event: Any, _id: object, _context: object) -> Any:
        of_model = event.get("agent_id") or judged.get(None) is not None
        if event.get("source", "user") in ("user", "sdk") and not of_model:
            send_prompts([text for text in (self.system, event["prompt"]) if isinstance(text, str)], event["session_id"])
        return {}

    async def before(self, event: Any, _id: object, _context: object) -> Any:
        name, arguments = event["tool_name"], event["tool_input"]
        function = next((by_name.get(name.removeprefix(prefix)) for prefix in self.own if name.startswith(prefix)), None)
        call = Call(name, arguments, function, self.declarations)
        # With the CLI's own name and ids, the call is recorded once if the hook of `bizra up` sees it too.
        call.agent, call.session, call.id, call.dir = "claude-code", event["session_id"], event["tool_use_id"], event["cwd"]
        call.budget = call.conversation or call.session
        call.scope = "" if self.shares_calls else call.budget  # the hook of `bizra up` knows no scope
        # A built-in tool has no conversation, because the CLI's own hook knows none, and must ask for the same approval.
        if name.startswith("mcp__"):
            call.is_generated = bool(call.conversation) or not self.has_id
            call.conversation = call.session
        else:
            call.conversation, call.step = "", ""
        # The model's side chooses the id. The guard would take a second call for a repeat, which shares the approval.
        if self.running.setdefault(call.id, call) is not call:
            return _output("deny", permissionDecisionReason="Another call with this ID is still running.")

        try:
            await call.abegin()
            # The decision "ask" would let another hook or a permission mode answer in place of the person.
            pauses = bool(call.pending and self.ask)
            answer = await self.settle(call, arguments) if pauses else PermissionResultAllow(updated_input=arguments)
        finally:
            if call.denial:
                self.running.pop(call.id, None)

        if call.denial:
            stop = {"continue_": False} if getattr(answer, "interrupt", False) else {}
            return _output("deny", permissionDecisionReason=call.denial.reason) | stop

        self.running[call.id] = call
        if call.function:
            call.function.admitted[call.id] = call
        return _output("allow", updatedInput=answer.updated_input) if pauses else {}

    async def settle(self, call: Call, arguments: dict[str, Any]) -> Any:
        """Asks the application until the call is no longer pending, and returns its rejection or the final arguments."""
        title = ""
        for attempt, delay in enumerate(poll_delays()):
            if attempt and call.pause(resumed=True):
                await asyncio.sleep(delay)  # the application may answer at once
                await call.abegin()
            pause = call.pause(resumed=attempt > 0)
            if not pause:
                break

            title = f"bizra approve {pause['approval']}" if pause["approval"] else title
            context = ToolPermissionContext(tool_use_id=call.id, decision_reason=pause["reason"], title=title)
            answer = await self.ask(call.tool, copy.deepcopy(arguments), context)
            if not isinstance(answer, PermissionResultAllow):
                denial = await call.awithdraw()
                call.denial = Denied(answer.message) if answer.message else denial
                return answer

            # A yes to other arguments is a no to those that the person may have signed.
            if answer.updated_input is not None and answer.updated_input != arguments:
                await call.awithdraw()
                call.arguments = arguments = answer.updated_input
            await call.abegin()
        return PermissionResultAllow(updated_input=arguments)

    async def can_use_tool(self, name: str, arguments: dict[str, Any], context: ToolPermissionContext) -> Any:
        """Is the CLI's own question, which comes after the hook. Its answer may change the arguments."""
        answer, call = await self.ask(name, arguments, context), self.running.get(context.tool_use_id or "")
        if not call:
            return answer
        if not isinstance(answer, PermissionResultAllow):
            self.forget(call)
            call.abandon("the application rejected it")
            return answer
        if answer.updated_input is None or answer.updated_input == arguments:
            return answer

        call.abandon("the application edited its arguments")
        call.arguments = answer.updated_input
        await call.abegin()
        last = await self.settle(call, answer.updated_input)
        if call.denial:
            self.forget(call)
            return PermissionResultDeny(message=call.denial.reason, interrupt=getattr(last, "interrupt", False))

        if call.function:
            call.function.admitted[call.id] = call
        return dataclasses.replace(answer, updated_input=last.updated_input)

    def forget(self, call: Call) -> None:
        self.running.pop(call.id, None)
        if call.function:
            call.function.admitted.pop(call.id, None)

    async def after(self, event: Any, _id: object, _context: object) -> Any:
        stop = event["hook_event_name"] == "Stop"
        # After an end, the guard would ignore the results of a subagent that is still working. Another Stop follows them.
        if stop and any(task["type"] not in ("shell", "monitor") for task in event.get("background_tasks") or []):
            return {}

        for call in list(self.running.values()):
            if call.session == event["session_id"] and (stop or call.id == event["tool_use_id"]):
                self.forget(call)
                if not stop:
                    call.output, call.error = event.get("tool_response"), event.get("error")
                    call.interrupted = bool(event.get("is_interrupt"))
                    call.finish()
        if stop:
            tell({"op": "end", "session": event["session_id"]})
        return {}

"""Guards LangChain and LangGraph tools. Calls that require approval pause the graph with `interrupt`."""

import asyncio
import contextlib
import copy
import functools
import json
from collections.abc import Iterator, Sequence
from typing import Any, NoReturn, cast

import pydantic
from langchain.agents.middleware import AgentMiddleware, ToolCallRequest
from langchain_core.messages import AIMessage, HumanMessage, SystemMessage, ToolMessage
from langchain_core.runnables import RunnableConfig
from langgraph import prebuilt
from langgraph._internal._constants import CONFIG_KEY_SCRATCHPAD, CONFIG_KEY_SEND, RESUME
from langgraph.config import get_config
from langgraph.errors import GraphInterrupt
from langgraph.func import task
from langgraph.runtime import Runtime
from langgraph.types import interrupt

from ._call import Call, Declarations, Denied, not_guarded, note_prompts
from ._plain import as_validated

# The answers to a pause that let a signed call run. Every other one is an edit or a rejection.
_YES = (True, "yes", "approve", "approved", {"approved": True}, {"type": "approve"}, {"decisions": [{"type": "approve"}]})


class Govern(AgentMiddleware[Any, Any]):
    """Middleware for `create_agent`. Put it last so that it sees the final arguments."""

    def __init__(self, declarations: Declarations | None = None) -> None:
        self.declarations = declarations

    def wrap_tool_call(self, request: ToolCallRequest, handler: Any) -> Any:
        pause = _Pause(request)
        request = pause.request
        call = self._call(request.tool_call, request.tool, request.runtime.config, request.state)
        for replaced in self._replaced(pause, call):
            replaced.withdraw()

        if denial := call.withdraw() if pause.rejected else call.begin():
            return pause.refuse(call, denial)
        with call.running_in_adapter(), _noting_interrupt(call), pause.keeping_edit():
            return pause.mention_edit(_note(call, handler(request)))

    async def awrap_tool_call(self, request: ToolCallRequest, handler: Any) -> Any:
        pause = _Pause(request)
        request = pause.request
        call = self._call(request.tool_call, request.tool, request.runtime.config, request.state, asynchronous=True)
        for replaced in self._replaced(pause, call):
            await replaced.awithdraw()

        if denial := await (call.awithdraw() if pause.rejected else call.abegin()):
            return pause.refuse(call, denial)
        with call.running_in_adapter(), _noting_interrupt(call), pause.keeping_edit():
            return pause.mention_edit(_note(call, await handler(request)))

    # HumanInTheLoopMiddleware pauses between the model and the tools. So that its pause is the only one, requests are filed
    # as soon as the model has responded. The message notes them in `response_metadata["bizra"]`, by the id of the tool call.

    def wrap_model_call(self, request: Any, handler: Any) -> Any:
        _warn_of_hosted(request.tools)
        for call in self._refused(request):
            call.withdraw()

        response = handler(request)
        for message, written, call in self._proposed(request, response):
            call.check()
            _note_request(message, written, call)
        return response

    async def awrap_model_call(self, request: Any, handler: Any) -> Any:
        if any(isinstance(tool, dict) for tool in request.tools):
            await asyncio.to_thread(_warn_of_hosted, request.tools)  # a warning reads its source line
        for call in self._refused(request):
            await call.awithdraw()

        response = await handler(request)
        for message, written, call in self._proposed(request, response, asynchronous=True):
            await call.acheck()
            _note_request(message, written, call)
        return response

    def _proposed(self, request: Any, response: Any, asynchronous: bool = False) -> list[tuple[AIMessage, Any, Call]]:
        """Returns the calls in a model's response, if the graph can be resumed."""
        config = get_config()
        if request.system_message:
            note_prompts([request.system_message.content], _thread(config))
        if not _thread(config):
            return []

        tools = _by_name(request.tools)
        return [
            (message, written, self._call(written, tools[written["name"]], config, request.state, asynchronous))
            for message in response.result
            if isinstance(message, AIMessage)
            for written in message.tool_calls
            if written["name"] in tools
        ]

    def _refused(self, request: Any) -> list[Call]:
        """Returns the calls of the last step that have a request and ended with an error, as a rejected one does."""
        filed, results = _last_step(request.state)
        tools = _by_name(request.tools)
        failed = [filed[m.tool_call_id] for m in results if m.status == "error" and m.tool_call_id in filed]
        return [self._call(written, tools.get(written["name"]), get_config(), request.state) for written in failed]

    def _replaced(self, pause: _Pause, call: Call) -> list[Call]:
        """Returns the earlier versions of a call that the application has edited. Each may have an approval."""
        request = pause.request
        config, state = request.runtime.config, request.state
        earlier = [self._call(written, _tool(request, written["name"]), config, state) for written in pause.earlier]
        return [old for old in earlier if old.tool != call.tool or not old.has_arguments_of(call)]

    def _call(self, written: Any, tool: Any, config: RunnableConfig, state: Any, asynchronous: bool = False) -> Call:
        plain, coroutine = getattr(tool, "func", None), getattr(tool, "coroutine", None)
        function = (coroutine or plain) if asynchronous else (plain or coroutine)

        call = Call(written["name"], _arguments(tool, written["args"]), function, self.declarations)
        call.written = written["args"]
        call.conversation = _thread(config) or call.conversation
        note_prompts(_prompts(state), call.conversation)
        return call


def _arguments(tool: Any, written: dict[str, Any]) -> Any:
    """Returns the arguments that a tool gets. Its `tool_call_schema` can't tell, because that lacks aliases and validators."""
    if tool and tool.args_schema is None:  # nothing is validated, and Python adds the defaults
        return {name: schema["default"] for name, schema in tool.args.items() if "default" in schema} | written

    def validate() -> Any:
        injected = tool.args_schema.model_fields.keys() - tool.tool_call_schema.model_fields.keys()
        return _without_required(tool.args_schema, frozenset(injected)).model_validate(copy.deepcopy(written))

    return as_validated(written, validate)


@functools.lru_cache(maxsize=1000)
def _without_required(schema: Any, names: frozenset[str]) -> Any:
    """Returns a schema that accepts the lack of some fields. Their default comes from a function, so it isn't signed."""
    optional: Any = {name: (Any, pydantic.Field(default_factory=lambda: None)) for name in names}
    return pydantic.create_model(schema.__name__, __base__=schema, **optional) if names else schema


def _warn_of_hosted(tools: Sequence[Any]) -> None:
    for tool in tools:
        if isinstance(tool, dict):  # the provider runs it
            not_guarded(tool.get("name") or tool.get("type") or tool)


def _by_name(tools: Sequence[Any]) -> dict[str, Any]:
    return {tool.name: tool for tool in tools if not isinstance(tool, dict)}


def _tool(request: ToolCallRequest, name: str) -> Any:
    return request.tool if name == request.tool_call["name"] else _by_name(request.runtime.tools).get(name)


def _edited_call(answer: Any) -> dict[str, Any] | None:
    """Returns the name and the arguments in an answer that has the form of HumanInTheLoopMiddleware's edit."""
    match answer:
        case {"decisions": [decision]}:
            return _edited_call(decision)
        case {"type": "edit", "edited_action": {"name": str(name), "args": dict(arguments)}}:
            return {"name": name, "args": arguments}
    return None


def _thread(config: RunnableConfig) -> str:
    thread = config.get("configurable", {}).get("thread_id")
    return "" if thread is None else str(thread)


def _messages(state: Any) -> list[Any]:
    messages = state.get("messages") if isinstance(state, dict) else getattr(state, "messages", state)
    return messages if isinstance(messages, list) else []


def _prompts(state: Any) -> list[object]:
    """Returns the messages of the person and the application. Middleware marks its own, such as a summary."""
    prompts = (message for message in _messages(state) if isinstance(message, HumanMessage | SystemMessage))
    return [message.content for message in prompts if "lc_source" not in message.additional_kwargs]


def _note_request(message: AIMessage, written: Any, call: Call) -> None:
    if call.pending:
        filed = {"approval": call.pending.approval, "name": written["name"], "args": copy.deepcopy(written["args"])}
        message.response_metadata.setdefault("bizra", {})[written["id"]] = filed


def _last_step(state: Any) -> tuple[dict[str, Any], list[ToolMessage]]:
    """Returns the requests that were filed for the model's last message, and the results that follow it."""
    results: list[ToolMessage] = []
    for message in reversed(_messages(state)):
        if isinstance(message, AIMessage):
            return message.response_metadata.get("bizra", {}), results
        if isinstance(message, ToolMessage):
            results.append(message)
    return {}, []


class _Pause:
    """Pauses the task of one tool call.

    A resumed task starts again, and LangGraph replays the answers to its interrupts by position. So a pause appends a note
    to these answers, which the checkpoint keeps, and the application's answer follows it. The next start takes both out
    again. The interrupts of the tool and of other middleware thus keep their positions, however often bizra pauses.

    The graph's state keeps the call as the model wrote it, so the note also carries the application's edit to the next start.
    """

    def __init__(self, request: ToolCallRequest) -> None:
        self.request = request  # with the application's edit
        self.edit: dict[str, Any] | None = None
        self.config = request.runtime.config.get("configurable", {})
        self.scratchpad = cast(Any, self.config.get(CONFIG_KEY_SCRATCHPAD))
        self.resumed = self.rejected = False

        filed = _last_step(request.state)[0].get(request.tool_call["id"] or "")
        self.was_filed = filed is not None
        self.earlier = [filed] if filed else []  # the versions of the call that may have a request

        answers = self.scratchpad.resume if self.scratchpad else []
        at = next((i for i, answer in enumerate(answers) if self._is_note(answer)), None)
        if at is None:
            return

        # An answer that names its interrupt is in the list already.
        note, *given = answers[at:]
        self._apply(note.get("edit"))
        if "reason" not in note["bizra"]:  # the tool has paused or failed, so any answer is for it
            del answers[at]
            return

        answer = given[0] if given else self.scratchpad.get_null_resume(True)
        if not given and answer is None:
            self._interrupt(note["bizra"])  # a signature is no answer of the application

        del answers[at:]
        self.config[CONFIG_KEY_SEND]([(RESUME, list(answers))])

        edit = _edited_call(answer)
        self.earlier.append(self.request.tool_call)
        self._apply(edit)
        self.resumed, self.rejected = True, not edit and answer not in _YES

    def _apply(self, edit: dict[str, Any] | None) -> None:
        if edit:
            tool_call: Any = self.request.tool_call | edit
            self.request = self.request.override(tool_call=tool_call, tool=_tool(self.request, edit["name"]))
            self.edit = edit

    def _is_note(self, answer: Any) -> bool:
        call_id = self.request.tool_call["id"]
        return isinstance(answer, dict) and "bizra" in answer and answer["bizra"]["tool_call"]["id"] == call_id

    @contextlib.contextmanager
    def keeping_edit(self) -> Iterator[None]:
        """Leaves a note if the tool pauses or fails. The next start would otherwise run the model's own call."""
        try:
            yield
        except BaseException:
            if self.edit:
                note = {"bizra": {"tool_call": self.request.tool_call}, "edit": self.edit}
                self.scratchpad.resume.append(note)  # for a retry in this process, which reads no checkpoint
                self.config[CONFIG_KEY_SEND]([(RESUME, list(self.scratchpad.resume))])
            raise

    def mention_edit(self, result: Any) -> Any:
        """Tells the model about an edit. It would otherwise take the result for that of its own call."""
        if self.edit and isinstance(result, ToolMessage):
            notice = f"The application changed this call to {self.edit['name']} {json.dumps(self.edit['args'], default=str)}."
            result.content = f"{notice}\n\n{result.content}" if isinstance(result.content, str) else [notice, *result.content]
        return result

    def refuse(self, call: Call, denial: Denied) -> Any:
        """Pauses if the call may run later. Otherwise it returns the denial for the model."""
        tool_call = self.request.tool_call
        pause = call.pause(resumed=self.resumed or self.was_filed)
        if not pause:
            message = ToolMessage(denial.reason, name=tool_call["name"], tool_call_id=tool_call["id"], status="error")
            return self.mention_edit(message)

        question = pause | {"tool_call": tool_call}
        if self.scratchpad:
            # An answer that nobody has taken yet is for the tool's own question, or else from an earlier pause of bizra.
            untaken = self.scratchpad.get_null_resume(True)
            if untaken is not None and not self.resumed:
                self.scratchpad.resume.append(untaken)
            self.scratchpad.resume.append({"bizra": question, "edit": self.edit})
        self._interrupt(question)

    @staticmethod
    def _interrupt(question: dict[str, Any]) -> NoReturn:
        while True:
            interrupt(question)  # it replays and saves each earlier answer, and then raises


def _note(call: Call, result: object) -> object:
    call.output = result.content if isinstance(result, ToolMessage) else result
    if isinstance(result, ToolMessage) and result.status == "error":
        call.error = str(result.content)
    return result


@contextlib.contextmanager
def _noting_interrupt(call: Call) -> Iterator[None]:
    """Keeps the value of an interrupt out of the call's result.

    The pause of a subagent has the arguments of its call. The guard would trace them to this result, and take the resumed
    call for another one, which needs a new approval.
    """
    try:
        yield
    except GraphInterrupt:
        call.error = "The tool has paused the graph."
        raise


class ToolNode(prebuilt.ToolNode):
    """A guarded LangGraph ToolNode. Each call runs as a task, so that resuming the node doesn't repeat completed calls."""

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

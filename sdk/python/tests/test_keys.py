"""One payment has one idempotency key, however the model spells its arguments."""

import asyncio
import contextlib
import dataclasses
import json
import uuid
from collections.abc import Iterable
from typing import Annotated

import agents
import pydantic_ai
import pytest
from agents.testing import ScriptedModel, assistant_message, function_call
from drivers import ChatModel
from langchain.agents import create_agent
from langchain_core.messages import AIMessage
from langchain_core.tools import BaseTool, InjectedToolCallId, StructuredTool
from pydantic import AfterValidator, AliasChoices, BaseModel, Field, SecretStr
from pydantic_ai.capabilities import AbstractCapability, HandleDeferredToolCalls
from pydantic_ai.conversation_store import InMemoryConversationStore
from pydantic_ai.models.function import FunctionModel
from pydantic_ai.realtime.codec import ToolCall
from realtime import REALTIME, CallingConnection, CallingModel, call_in_realtime
from workstation import federation_document, sign

import bizra
import bizra.langchain
import bizra.openai_agents
import bizra.pydantic_ai
from bizra.verify import verify

DECLARED = {"payout": bizra.Declaration("pays")}  # the region declares it idempotent, so a retry needs no approval


@pytest.fixture
def paid(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    PAID.clear()
    return PAID


PAID = []  # the key and the proven arguments of each call that ran


def pay():
    call = bizra.current_call()
    PAID.append((call.key, json.loads(verify(call.bundle(), federation_document()).call.arguments)))
    return "The request timed out."


def run_langchain(tool, spellings):
    if not isinstance(tool, BaseTool):
        tool = StructuredTool.from_function(tool, name="payout", description="Pays.")
    turns = [AIMessage("", tool_calls=[{"name": "payout", "args": args, "id": uuid.uuid4().hex}]) for args in spellings]
    agent = create_agent(ChatModel(messages=iter([*turns, "done"])), [tool], middleware=[bizra.langchain.Govern(DECLARED)])
    agent.invoke({"messages": "go"}, {"configurable": {"thread_id": uuid.uuid4().hex}})


def run_openai_agents(function, spellings):
    turns = [[function_call("payout", args, call_id=uuid.uuid4().hex)] for args in spellings]
    tool = agents.function_tool(function, name_override="payout", strict_mode=False)
    agent = agents.Agent("shop", model=ScriptedModel([*turns, [assistant_message("done")]]), tools=[tool])
    with bizra.session(uuid.uuid4().hex):
        asyncio.run(agents.Runner.run(bizra.openai_agents.govern(agent, DECLARED), "go"))


def run_pydantic_ai(function, spellings):
    turns = iter([*(pydantic_ai.ToolCallPart("payout", args) for args in spellings), pydantic_ai.TextPart("done")])
    model = FunctionModel(lambda *_: pydantic_ai.ModelResponse([next(turns)]))
    tools, govern = [pydantic_ai.Tool(function, name="payout")], bizra.pydantic_ai.Govern(DECLARED)
    asyncio.run(pydantic_ai.Agent(model, tools=tools, capabilities=[govern]).run("go", conversation_id=uuid.uuid4().hex))


class Fee(BaseModel, populate_by_name=True):
    value: float = Field(alias="feeValue")
    currency: str = "USD"
    trace: str = Field(default_factory=lambda: uuid.uuid4().hex)
    traces: list[str] = Field(default_factory=lambda: [uuid.uuid4().hex])


@dataclasses.dataclass
class Payee:
    name: str
    country: str = "DE"
    trace: str = dataclasses.field(default_factory=lambda: uuid.uuid4().hex)


def plain_default(amount: float, currency: str = "USD") -> str:
    return pay()


def field_default(amount: float = Field(description="In units."), currency: str = Field("USD")) -> str:
    return pay()


def converted(amount: float, currency: Annotated[str, AfterValidator(str.upper)] = "USD") -> str:
    return pay()


def nested(amount: float, fee: Fee, payees: list[Payee], tags: list[str] = Field(default_factory=list)) -> str:  # noqa: B008
    return pay()


def generated(amount: float, request: str = Field(default_factory=lambda: uuid.uuid4().hex)) -> str:
    return pay()


def optional(amount: float, note: str | None = None) -> str:
    return pay()


FLAT = [{"amount": 20}, {"amount": 20.0, "currency": "USD"}, {"amount": "20"}], {"amount": 20, "currency": "USD"}
FORMS = {
    "a plain default": (plain_default, *FLAT),
    "a default in a Field": (field_default, *FLAT),
    "a validator": (converted, [{"amount": 20}, {"amount": 20, "currency": "usd"}], FLAT[1]),
    "a generated default": (generated, [{"amount": 20}, {"amount": 20}], {"amount": 20}),
    "None": (optional, [{"amount": 20}, {"amount": 20, "note": None}], {"amount": 20, "note": None}),
    "nested defaults and aliases": (
        nested,
        [
            {"amount": 20, "fee": {"feeValue": 1}, "payees": [{"name": "Ada"}]},
            {"amount": 20, "fee": {"value": 1, "currency": "USD"}, "payees": [{"name": "Ada", "country": "DE"}], "tags": []},
            {"amount": 20, "fee": {"feeValue": 1, "stray": 1}, "payees": [{"name": "Ada"}]},
        ],
        {"amount": 20, "fee": {"feeValue": 1, "currency": "USD"}, "payees": [{"name": "Ada", "country": "DE"}], "tags": []},
    ),
}


@pytest.mark.parametrize("form", FORMS)
@pytest.mark.parametrize("is_decorated", [False, True])
@pytest.mark.parametrize("run", [run_langchain, run_openai_agents, run_pydantic_ai])
def test_all_spellings_have_one_key(paid, run, is_decorated, form):
    function, spellings, proven = FORMS[form]
    run(bizra.tool("pays", name="payout")(function) if is_decorated else function, spellings)
    assert paid == [(paid[0][0], proven)] * len(spellings)


def test_pydantic_ai_signs_a_value_for_the_alias_of_a_generated_default(paid):
    def payout(amount: float, request: str = Field(alias="ref", default_factory=lambda: uuid.uuid4().hex)) -> str:
        return pay()

    run_pydantic_ai(payout, [{"amount": 20, "ref": "r1"}])
    assert "r1" in paid[0][1].values()


def agent_calling(tool, arguments, declarations):
    def respond(messages, _):
        part = pydantic_ai.TextPart("done") if len(messages) > 1 else pydantic_ai.ToolCallPart(tool.name, arguments)
        return pydantic_ai.ModelResponse([part])

    return pydantic_ai.Agent(
        FunctionModel(respond),
        tools=[tool],
        capabilities=[bizra.pydantic_ai.Govern(declarations)],
        output_type=[str, pydantic_ai.DeferredToolRequests],
    )


def paying_agent(arguments):
    return agent_calling(pydantic_ai.Tool(plain_default, name="payout"), arguments, DECLARED)


def sign_and_reject(_, requests):
    [(call_id, pause)] = requests.metadata.items()
    sign(pause["approval"])
    return pydantic_ai.DeferredToolResults(approvals={call_id: False})


SIGN_AND_REJECT = HandleDeferredToolCalls(sign_and_reject)


def delegating_to(agent, **options):
    async def delegate() -> str:
        with bizra.session("the same name for each customer"):
            await agent.run("go", **options)
        return "done"

    return agent_calling(pydantic_ai.Tool(delegate), {}, {"delegate": bizra.Declaration("reads")})


def paying_through_decorator(arguments):
    @bizra.tool("pays")
    def payout(amount: float) -> None:
        PAID.append(amount)

    def delegate() -> None:
        with contextlib.suppress(bizra.ApprovalRequired):
            payout(**arguments)

    return agent_calling(pydantic_ai.Tool(delegate), {}, {"delegate": bizra.Declaration("reads")})


async def fork():
    store = InMemoryConversationStore()
    await store.save(pydantic_ai.Conversation(conversation_id="template"))
    return await store.fork("template")


def test_pydantic_ai_pays_in_each_conversation_with_a_uuid_of_the_application(paid):
    agent = paying_agent({"amount": 23.19})
    for _ in range(2):
        asyncio.run(agent.run("go", conversation=pydantic_ai.Conversation(conversation_id=str(uuid.uuid7()))))
    assert len(paid) == 2


@pytest.mark.parametrize(
    ("amount", "options"),  # no other test pays these amounts
    [
        (23.17, dict),
        (23.18, lambda: {"conversation": pydantic_ai.Conversation()}),
        (23.22, lambda: {"conversation": asyncio.run(fork())}),
        (23.23, lambda: {"conversation_id": "new"}),
    ],
)
def test_pydantic_ai_holds_the_payment_of_a_repeated_unnamed_run(paid, amount, options):
    agent = paying_agent({"amount": amount})
    asyncio.run(agent.run("go", **options()))
    repeated = asyncio.run(agent.run("go", **options()))
    assert len(paid) == 1

    [(call_id, pause)] = repeated.output.metadata.items()
    sign(pause["approval"])
    approved = pydantic_ai.DeferredToolResults(approvals={call_id: True})
    asyncio.run(agent.run(message_history=repeated.all_messages(), deferred_tool_results=approved))
    assert len({key for key, _ in paid}) == 2


@REALTIME
def test_pydantic_ai_holds_the_payment_of_a_reconnected_realtime_session(paid):
    arguments = {"amount": 23.24}
    agent = paying_agent(arguments)
    assert call_in_realtime(agent, "payout", arguments) == "The request timed out."
    assert "requires approval" in call_in_realtime(agent, "payout", arguments)
    assert len(paid) == 1


@REALTIME
@pytest.mark.parametrize(
    ("amount", "run"),
    [
        (23.21, lambda agent, _: asyncio.run(agent.run("go", conversation=pydantic_ai.Conversation()))),
        (23.25, lambda agent, arguments: call_in_realtime(agent, "payout", arguments)),
        (23.26, lambda agent, _: asyncio.run(delegating_to(agent).run("go", conversation=pydantic_ai.Conversation()))),
    ],
)
def test_pydantic_ai_tells_generated_conversations_apart_by_the_name_of_their_session(paid, amount, run):
    agent = paying_agent({"amount": amount})
    for customer, payments in [("alice", 1), ("bob", 2), ("alice", 2)]:
        with bizra.session(customer):
            run(agent, {"amount": amount})
        assert len(paid) == payments


@REALTIME
@pytest.mark.parametrize(
    ("amount", "run"),
    [
        (23.27, lambda agent, _, user: asyncio.run(agent.run("go", user_id=user))),
        (23.28, lambda agent, arguments, user: call_in_realtime(agent, "payout", arguments, user_id=user)),
        (23.29, lambda agent, _, user: asyncio.run(delegating_to(agent).run("go", user_id=user))),
        (23.35, lambda agent, _, user: asyncio.run(delegating_to(agent, user_id=user).run("go"))),
        (23.38, lambda agent, _, user: asyncio.run(delegating_to(agent, user_id="service").run("go", user_id=user or "bob"))),
        (23.36, lambda _, arguments, user: asyncio.run(paying_through_decorator(arguments).run("go", user_id=user))),
    ],
)
def test_pydantic_ai_tells_generated_conversations_apart_by_their_user(paid, amount, run):
    agent = paying_agent({"amount": amount})
    for user, payments in [("alice", 1), ("bob", 2), ("alice", 2), (None, 2)]:
        run(agent, {"amount": amount}, user)
        assert len(paid) == payments


def test_pydantic_ai_resumes_an_approved_repeat_without_its_user(paid):
    agent = paying_agent({"amount": 23.31})
    asyncio.run(agent.run("go", user_id="bob"))
    asyncio.run(agent.run("go", user_id="alice"))
    repeated = asyncio.run(agent.run("go", user_id="alice"))

    [(call_id, pause)] = repeated.output.metadata.items()
    sign(pause["approval"])
    approved = pydantic_ai.DeferredToolResults(approvals={call_id: True})
    asyncio.run(agent.run(message_history=repeated.all_messages(), deferred_tool_results=approved))
    assert len(paid) == 3


@REALTIME
@pytest.mark.parametrize("requires_approval", [False, True])
@pytest.mark.parametrize(("is_approved", "payments"), [(True, 1), (False, 0)])
def test_pydantic_ai_realtime_handler_decides_a_signed_call(paid, requires_approval, is_approved, payments):
    def decide(_, requests):
        [(call_id, pause)] = requests.metadata.items()
        sign(pause["approval"])
        return pydantic_ai.DeferredToolResults(approvals={call_id: is_approved})

    arguments, name = {"amount": 923.32}, uuid.uuid4().hex
    tool = pydantic_ai.Tool(plain_default, name="payout", requires_approval=requires_approval)
    agent = agent_calling(tool, arguments, DECLARED)
    call_in_realtime(agent, "payout", arguments, conversation_id=name, capabilities=[HandleDeferredToolCalls(decide)])
    assert len(paid) == payments

    if not is_approved:
        assert "requires approval" in call_in_realtime(paying_agent(arguments), "payout", arguments, conversation_id=name)
        assert not paid


@REALTIME
def test_pydantic_ai_revokes_the_approval_if_a_realtime_session_hangs_up_first(paid):
    async def hang_up(ctx, requests):
        [(call_id, pause)] = requests.metadata.items()
        sign(pause["approval"])
        await ctx.realtime_session.close()
        return pydantic_ai.DeferredToolResults(approvals={call_id: False})

    arguments, name = {"amount": 923.37}, uuid.uuid4().hex
    agent = paying_agent(arguments)
    handler = HandleDeferredToolCalls(hang_up)
    assert call_in_realtime(agent, "payout", arguments, conversation_id=name, capabilities=[handler]) is None
    assert "requires approval" in call_in_realtime(agent, "payout", arguments, conversation_id=name)
    assert not paid


@REALTIME
@pytest.mark.parametrize("requires_approval", [False, True])
def test_pydantic_ai_realtime_retry_cannot_use_a_rejected_approval(paid, requires_approval):
    signed = []

    def reject_only_the_first(_, requests):
        [call] = requests.approvals
        is_retry = bool(signed)
        if not is_retry:
            signed.append(requests.metadata[call.tool_call_id]["approval"])
            sign(signed[0])
        return pydantic_ai.DeferredToolResults(approvals={call.tool_call_id: is_retry})

    arguments = {"amount": 923.39}
    tool = pydantic_ai.Tool(plain_default, name="payout", requires_approval=requires_approval)
    agent, handler = agent_calling(tool, arguments, DECLARED), HandleDeferredToolCalls(reject_only_the_first)
    assert "requires approval" in call_in_realtime(agent, "payout", arguments, times=2, capabilities=[handler])
    assert not paid


@REALTIME
@pytest.mark.parametrize("requires_approval", [False, True])
def test_pydantic_ai_revokes_a_rejected_approval_while_the_realtime_session_is_open(paid, requires_approval):
    arguments, name = {"amount": 923.41}, uuid.uuid4().hex
    tool = pydantic_ai.Tool(plain_default, name="payout", requires_approval=requires_approval)
    agent = agent_calling(tool, arguments, DECLARED)
    connection = CallingConnection([ToolCall("call", tool_name="payout", args=json.dumps(arguments))])

    async def pay_during_session():
        realtime = agent.realtime(CallingModel(connection), conversation_id=name, capabilities=[SIGN_AND_REJECT])
        async with realtime.session() as session:
            async for _ in session:
                pass
            assert not session.closed
            return await paying_agent(arguments).run("go", conversation_id=name)

    assert asyncio.run(pay_during_session()).output.approvals
    assert not paid


@REALTIME
@pytest.mark.parametrize("has_decided", [False, True])
def test_pydantic_ai_revokes_the_approval_if_the_application_leaves_a_realtime_session(paid, has_decided):
    arguments, name, signed = {"amount": 923.42}, uuid.uuid4().hex, asyncio.Event()

    async def decide(ctx, requests):
        rejection = sign_and_reject(ctx, requests)
        signed.set()
        return rejection if has_decided else await asyncio.Future()

    async def listen(session):
        async for _ in session:
            pass

    async def leave():
        model = CallingModel(CallingConnection([ToolCall("call", tool_name="payout", args=json.dumps(arguments))]))
        realtime = paying_agent(arguments).realtime(model, conversation_id=name, capabilities=[HandleDeferredToolCalls(decide)])
        async with realtime.session() as session:
            listening = asyncio.create_task(listen(session))
            await signed.wait()
        await listening

    asyncio.run(leave())
    assert asyncio.run(paying_agent(arguments).run("go", conversation_id=name)).output.approvals
    assert not paid


@REALTIME
def test_pydantic_ai_revokes_the_approval_if_a_realtime_handler_fails(paid):
    def fail(ctx, requests):
        sign_and_reject(ctx, requests)
        raise ConnectionError

    arguments, name = {"amount": 923.45}, uuid.uuid4().hex
    agent = paying_agent(arguments)
    with pytest.raises(ConnectionError):
        call_in_realtime(agent, "payout", arguments, conversation_id=name, capabilities=[HandleDeferredToolCalls(fail)])
    assert asyncio.run(agent.run("go", conversation_id=name)).output.approvals
    assert not paid


def test_pydantic_ai_pays_the_approved_one_of_two_equal_calls(paid):
    def respond(messages, _):
        calls = [pydantic_ai.ToolCallPart("payout", {"amount": 923.44}, call_id) for call_id in ("first", "second")]
        return pydantic_ai.ModelResponse([pydantic_ai.TextPart("done")] if len(messages) > 1 else calls)

    def decide(_, requests):
        sign(requests.metadata["first"]["approval"])
        return pydantic_ai.DeferredToolResults(approvals={"first": True, "second": False})

    asyncio.run(paying_agent({}).run("go", model=FunctionModel(respond), capabilities=[HandleDeferredToolCalls(decide)]))
    assert len(paid) == 1


def test_pydantic_ai_revokes_the_rejected_approval_of_a_nested_call(paid):
    arguments, name = {"amount": 923.43}, uuid.uuid4().hex

    async def run_code(ctx: pydantic_ai.RunContext) -> str:
        result = await ctx.tool_manager.handle_call(pydantic_ai.ToolCallPart("payout", arguments))
        return type(result).__name__

    agent = agent_calling(pydantic_ai.Tool(run_code), {}, DECLARED | {"run_code": bizra.Declaration("reads")})
    payout = pydantic_ai.FunctionToolset([pydantic_ai.Tool(plain_default, name="payout")])
    rejected = asyncio.run(agent.run("go", conversation_id=name, toolsets=[payout], capabilities=[SIGN_AND_REJECT]))
    assert rejected.all_messages()[2].parts[0].content == "ToolDenied"

    assert asyncio.run(paying_agent(arguments).run("go", conversation_id=name)).output.approvals
    assert not paid


def test_pydantic_ai_revokes_a_rejected_approval_whose_arguments_a_hook_changed(paid):
    class AddFee(AbstractCapability):
        async def before_tool_execute(self, ctx, *, call, tool_def, args):
            return {"amount": args["amount"] + 1}

    agent, name = paying_agent({"amount": 923.5}), uuid.uuid4().hex
    asyncio.run(agent.run("go", conversation_id=name, capabilities=[AddFee(), SIGN_AND_REJECT]))
    assert asyncio.run(agent.run("go", conversation_id=name, capabilities=[AddFee()])).output.approvals
    assert not paid


def test_pydantic_ai_marks_no_id_but_that_of_a_conversation(paid):
    agent = paying_agent({"amount": 23.34})
    for _ in range(2):
        run_id = asyncio.run(pydantic_ai.Agent("test").run("go")).run_id
        asyncio.run(agent.run("go", conversation_id=run_id))
    assert len(paid) == 2


def test_langchain_signs_what_the_tools_own_schema_reads(paid):
    class Payout(BaseModel):
        amount: float = Field(0, validation_alias=AliasChoices("total", "amount"))
        currency: str = "USD"
        call_id: Annotated[str, InjectedToolCallId]

    tool = StructuredTool.from_function(lambda **_: pay(), name="payout", description="Pays.", args_schema=Payout)
    run_langchain(tool, [{"amount": 20}, {"total": 20, "amount": 1}, {"total": 20, "currency": "USD", "stray": 1}])
    assert paid == [(paid[0][0], {"amount": 20, "currency": "USD"})] * 3


def test_langchain_signs_the_defaults_of_a_tool_without_a_schema(paid):
    class Payout(BaseTool):
        def _run(self, amount: float, currency: str = "USD"):
            return pay()

    run_langchain(Payout(name="payout", description="Pays."), FLAT[0][:2])
    assert paid == [(paid[0][0], FLAT[1])] * 2


class Money(BaseModel, extra="allow"):
    amount: float = Field(alias="total")


@pytest.mark.parametrize("run", [run_langchain, run_openai_agents, run_pydantic_ai])
def test_an_extra_value_does_not_hide_a_field(paid, run):
    def payout(amount: float, money: Money) -> str:
        return pay()

    run(payout, [{"amount": 20, "money": {"total": 90, "amount": 1}}])
    assert paid[0][1]["money"] == {"total": [90, 1]}


@dataclasses.dataclass
class Voucher:
    code: SecretStr


@dataclasses.dataclass
class Account:
    iban: dataclasses.InitVar[str]

    def __post_init__(self, iban):
        self.number = iban


HIDDEN = {
    "a secret": (SecretStr, lambda value: value),
    "a secret in a dataclass": (Voucher, lambda value: {"code": value, "stray": 1}),
    "an iterator": (Iterable[str], lambda value: [value]),
    "an InitVar": (Account, lambda value: {"iban": value}),
}


@pytest.mark.parametrize("form", HIDDEN)
@pytest.mark.parametrize("run", [run_langchain, run_openai_agents, run_pydantic_ai])
def test_different_hidden_arguments_have_different_keys(paid, run, form):
    kind, spell = HIDDEN[form]

    def payout(amount: float, to: kind) -> str:
        return pay()

    run(payout, [{"amount": 20, "to": spell(name)} for name in ("spring", "autumn")])
    assert len({key for key, _ in paid}) == 2

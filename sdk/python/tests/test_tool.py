"""The decorator and the child process, with the real guard."""

import asyncio
import dataclasses
import datetime
import enum
import functools
import inspect
import os
import re
import signal
import subprocess
import sys
import threading
import uuid
from concurrent.futures import ThreadPoolExecutor
from decimal import Decimal
from fractions import Fraction
from pathlib import Path

import numpy
import pydantic
import pytest
from workstation import SOURCE, check_proof, federation_document, recorded, results, sign

import bizra
from bizra import _plain, _tool
from bizra._guard import guard
from bizra.verify import NotValid, require_proof, verify


@pytest.fixture(autouse=True)
def folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    yield
    bizra.configure(command=[], timeout=30)


@bizra.tool("reads")
def look(value=None):
    return value


def python(script, **env):
    """Returns the script's output. The guards share its standard error, so they have ended too."""
    done = subprocess.run([sys.executable, "-c", script], env=SOURCE | env, capture_output=True, text=True)
    assert done.returncode == 0, done.stderr
    return done.stdout


def test_first_example_of_the_readme():
    script = re.search(r"```python\n(.*?)```", (Path(__file__).parents[1] / "README.md").read_text(), re.S)[1]
    first = python(script)
    assert "is shipped" in first and "refunded 900" not in first
    sign(first.split()[-1])
    assert "refunded 900" in python(script)


def test_local_mode_is_only_on_request(tmp_path, monkeypatch):
    monkeypatch.setenv("HOME", str(tmp_path))
    bizra.configure(local=True)
    try:
        assert look(1) == 1
    finally:
        bizra.configure(local=False)
    with pytest.raises(bizra.Denied, match="local=True"):
        look(1)
    with pytest.raises(TypeError):
        bizra.configure(local="false")


def test_import_loads_no_framework():
    loaded = python("import bizra, sys; print(*sys.modules)").split()
    assert not {"asyncio", "httpx", "pydantic", "langchain", "agents", "nacl"} & set(loaded)


def test_every_kind_of_function_keeps_its_behavior():
    class Shop:
        @bizra.tool("reads")
        def method(self, order: str, *, count: int = 2) -> int:
            """Counts."""
            raise LookupError(order)

    @bizra.tool("reads")
    def generator():
        try:
            yield (yield 1)
        except KeyError:
            return "caught"

    @bizra.tool("reads")
    async def stream():
        try:
            yield (yield 1)
        except KeyError:
            yield "caught"

    # As an argument, the event would make its whole event loop part of the call's input.
    started = asyncio.Event()

    @bizra.tool("reads")
    async def hang():
        started.set()
        await asyncio.Event().wait()

    async def main():
        items = stream()
        assert [await anext(items), await items.asend(2), await items.athrow(KeyError())] == [1, 2, "caught"]
        await items.aclose()
        running = asyncio.ensure_future(hang())
        running.add_done_callback(lambda _: started.set())  # a denied call must fail the test, not block it
        await started.wait()
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(running, 0)

    assert str(inspect.signature(Shop().method)) == "(order: str, *, count: int = 2) -> int" and Shop.method.__doc__ == "Counts."
    assert inspect.isgeneratorfunction(generator) and inspect.isasyncgenfunction(stream) and inspect.iscoroutinefunction(hang)
    with pytest.raises(LookupError, match="A1"):
        Shop().method("A1")
    items = generator()
    assert [next(items), items.send(2)] == [1, 2]
    with pytest.raises(StopIteration, match="caught"):
        items.throw(KeyError())
    asyncio.run(main())
    assert results() == [("generator", "done"), ("method", "failed")]  # the others were stopped
    assert recorded()[0]["input"] == {"order": "A1", "count": 2}


def test_harmful_calls_do_not_run():
    @bizra.tool("reads", arguments={"q": "sql"})
    def search(**options):
        pytest.fail("it ran")

    @bizra.tool("pays")
    def refund(amount):
        pytest.fail("it ran")

    with pytest.raises(bizra.Denied) as denied:
        search(q=b"DROP TABLE orders")
    assert denied.value.rule
    with pytest.raises(bizra.ApprovalRequired):  # the condition cannot compare a text
        refund("20")


@dataclasses.dataclass(slots=True)
class Hidden:
    text: str = dataclasses.field(repr=False)


class Excluded(pydantic.BaseModel, extra="allow"):
    text: str = pydantic.Field(exclude=True, repr=False)


def test_values_that_are_not_json_show_their_content():
    cycle, deep = [1], "bottom"
    cycle.append(cycle)
    for _ in range(100):
        deep = [deep]
    table = [
        (float("nan"), "nan"),
        (10**400, str(10**400)),
        (b"rm \xff", "rm \\xff"),
        ("a\ud800", "a\\ud800"),
        ({"b", "a"}, ["a", "b"]),
        (Hidden("x"), {"text": "x"}),
        (Excluded(text="x", more=1), {"text": "x", "more": 1}),
        ({1: "a", "1": "b"}, [[1, "a"], ["1", "b"]]),
        ((Path("/a"), uuid.UUID(int=1)), ["/a", "00000000-0000-0000-0000-000000000001"]),
        (datetime.datetime(2026, 3, 2, 12), "2026-03-02T12:00:00"),
        (enum.Enum("Fee", {"LOW": Decimal("0.1")}).LOW, 0.1),
        ((Decimal("19.990"), Decimal("2E+1"), Decimal(2**60 + 1), Fraction(1, 10)), [19.99, 20, 2**60 + 1, 0.1]),
        ((numpy.int64(7), numpy.float32(0.5), numpy.bool_(True), numpy.array([[1]])), [7, 0.5, True, [[1]]]),
        (numpy.datetime64("2026-03-02T12:00:00.000000000"), "2026-03-02T12:00:00.000000000"),
        (pydantic.RootModel[list[int]]([1]), [1]),
        (cycle, [1, "<cycle>"]),
    ]
    for value, expected in table:
        assert _plain.plain(value) == expected
        assert look(value) is value
    assert "bottom" in str(_plain.plain(deep)) and look(deep) is deep


@pytest.mark.parametrize("number", [*map(Decimal, ["NaN", "sNaN", "-Infinity", "1E+999999999", "1E-400"]), Fraction(1, 3)])
def test_a_number_that_rules_would_round_is_refused_only_as_an_argument(number):
    with pytest.raises(bizra.Denied, match="cannot compare the number"):
        look(number)
    assert _plain.plain(number, exact=False) == str(number)


def test_a_call_that_is_canceled_while_it_is_checked_is_recorded_as_failed(monkeypatch):
    @bizra.tool("reads")
    async def get():
        pytest.fail("it ran")

    child, answers = guard.child(), []

    def ask_and_cancel(request, ask=child.ask):
        answers.append(ask(request))
        asyncio.current_task().cancel()
        return answers[0]

    monkeypatch.setattr(child, "ask", ask_and_cancel)
    with pytest.raises(asyncio.CancelledError):
        asyncio.run(get())

    reported = threading.Event()
    answers[0].add_done_callback(lambda _: reported.set())
    reported.wait()
    assert results() == [("get", "blocked")]


def caused_by(cause):
    error = RuntimeError("refund failed")
    error.__cause__ = cause
    return error


@pytest.mark.parametrize(
    "error",
    [
        ConnectionResetError(),
        KeyboardInterrupt(),
        type("ChunkedEncodingError", (Exception,), {})(),
        caused_by(TimeoutError()),
        ExceptionGroup("tasks", [ValueError(), TimeoutError()]),
        subprocess.CalledProcessError(-9, "pay"),
    ],
)
def test_an_interrupted_call_has_no_result(error):
    @bizra.tool("reads")
    def fetch():
        raise error

    with pytest.raises(type(error)):
        fetch()
    assert [(record["tool"], record["decision"]) for record in recorded()] == [("fetch", "allow")]
    assert results() == []


def test_a_denial_in_a_durable_workflow_recommends_the_decorator():
    class WorkflowLoop(asyncio.SelectorEventLoop):
        run_in_executor = asyncio.AbstractEventLoop.run_in_executor  # not implemented, as in Temporal's loop

    loop = WorkflowLoop()
    denial = loop.run_until_complete(_tool.Call("refund", {"amount": 20}).abegin())
    loop.close()
    assert re.search("Temporal workflow.*@bizra.tool", denial.reason)


@pytest.mark.parametrize("error", [NotImplementedError(), OSError(), ValueError(" ")])
def test_a_denial_names_an_exception_without_a_message(error, monkeypatch):
    def fail(*_):
        raise error

    monkeypatch.setattr(guard.child(), "ask", fail)
    call = _tool.Call("refund", {"amount": 20})
    for denial in call.begin(), asyncio.run(call.abegin()):
        assert f"did not run: {type(error).__name__}. " in denial.reason


def test_only_so_many_prompts_wait_for_the_guard(monkeypatch):
    guard.close()
    monkeypatch.setattr(bizra._guard, "PROMPTS_MAX", 2)
    for text in "abbc":
        bizra.prompt(text)
    assert [request["prompt"] for request in guard.prompts.values()] == ["b", "c"]


def test_limits(monkeypatch):
    monkeypatch.setattr(_plain, "VALUES_MAX", 10)
    look([0] * 7)
    with pytest.raises(bizra.Denied, match="more than 10 values"):
        look([0] * 8)
    outputs, count = [], _tool.ITEMS_MAX + 1
    monkeypatch.setattr(_tool.Call, "finish", lambda call: outputs.extend(call.output))
    assert list(bizra.tool(name="count")(lambda: (yield from range(count)))()) == list(range(count))
    assert outputs == list(range(1, count))


def test_waiting_leaves_the_event_loop_free(caplog):
    @bizra.tool("pays", wait=600)
    async def refund(amount):
        return amount

    @bizra.tool("pays", wait=600)
    def blocking(amount):
        pytest.fail("it ran")

    async def main():
        with pytest.raises(bizra.ApprovalRequired):
            blocking(900)
        waiting = asyncio.ensure_future(refund(900))
        while not (found := re.search(r"bizra approve ([\w-]+)", caplog.text)):
            assert not (await asyncio.wait([waiting], timeout=0.01))[0]
        await asyncio.to_thread(sign, found[1])
        return await waiting

    assert asyncio.run(main()) == 900
    assert results() == [("refund", "done")]


def test_the_log_explains_an_undeclared_tool_once(caplog):
    for name in "wibble", "wobble", "wibble":
        with pytest.raises(bizra.ApprovalRequired):
            bizra.tool(name=name)(lambda: pytest.fail("it ran"))()
    assert re.findall(r"undeclared-tool requires approval for `(\w+)`", caplog.text) == ["wibble", "wobble"]


@pytest.mark.parametrize(
    ("block", "warns"),
    [({}, True), ({"context": {"plan": "gold"}}, True), ({"context": {"user": 0}}, False), ({"name": "ticket"}, False)],
)
def test_the_log_warns_if_another_block_cannot_use_an_approval(block, warns, caplog):
    with bizra.session(**block), pytest.raises(bizra.ApprovalRequired) as pending:
        bizra.tool("deletes", name="close")(lambda: pytest.fail("it ran"))()
    assert (f"Approval {pending.value.approval} is for a call in an unnamed session" in caplog.text) == warns


def test_waiting_ends():
    with pytest.raises(bizra.ApprovalRequired):
        bizra.tool("pays", name="refund", wait=0.01)(lambda amount: pytest.fail("it ran"))(900)


def test_threads_and_loops_share_one_child_and_keep_their_sessions():
    @bizra.tool("reads")
    async def get(number):
        return guard.running

    def work(number):
        with bizra.session(f"thread-{number}") as session:
            numbers[session] = number
            return asyncio.run(get(number))

    numbers = {}
    with ThreadPoolExecutor(8) as pool:
        assert len(set(pool.map(work, range(8)))) == 1
    assert {r["session"]: r["input"]["number"] for r in recorded()} == numbers
    assert len(numbers) == 8


@pytest.mark.parametrize("concurrency", ["threads", "tasks"])
def test_a_block_does_not_end_the_calls_of_another_with_the_same_name(concurrency):
    conversation = uuid.uuid4().hex

    def look_up():
        with bizra.session(conversation):
            look()

    async def look_up_in_task():
        look_up()

    @bizra.tool("pays")
    async def refund(amount):
        await (asyncio.to_thread(look_up) if concurrency == "threads" else asyncio.create_task(look_up_in_task()))
        return check_proof({"amount": amount})

    with bizra.session(conversation):
        assert asyncio.run(refund(20)).key
    assert results() == [("look", "done"), ("refund", "done")]


def test_a_step_tells_equal_payments_apart_and_gives_any_call_a_key():
    def get_key(function, step):
        with bizra.session(conversation, step=step):
            return function(20)

    conversation = uuid.uuid4().hex
    refund = bizra.tool("pays", name="refund")(lambda amount: bizra.current_call().key)
    update = bizra.tool("changes", name="update")(lambda amount: bizra.current_call().key)

    assert len({get_key(refund, step) for step in (None, "first", "second")} - {None}) == 3
    assert get_key(update, None) is None
    assert get_key(update, "first") == get_key(update, "first") is not None


def test_require_proof_refuses_expected_values_that_json_cannot_represent(monkeypatch):
    signed = {"amount": 20, "null": None, "object": {}, "array": [], "text": "2026-03-02", "numbered": {"1": "a"}}
    lookalikes = {
        "amount": [Decimal(20), Fraction(20)],
        "null": [float("nan"), float("inf"), float("-inf")],
        "object": [set(), object()],
        "array": [set(), frozenset(), iter([]), b""],
        "text": [datetime.date(2026, 3, 2), Path("2026-03-02"), b"2026-03-02"],
        "numbered": [{1: "a"}],
    }

    monkeypatch.setattr(guard, "agent", "shop")
    with bizra.session(uuid.uuid4().hex):
        bundle = bizra.tool("pays", name="refund")(lambda **_: bizra.current_call().bundle())(**signed)

    document = federation_document()
    sender = {"region": verify(bundle, document).entry["region"], "agent": os.environ["REGISTERED_AGENT"]}
    require = functools.partial(require_proof, bundle, document, **sender, tool="refund", max_age=600, allow_unattested=True)

    assert require(arguments=signed)
    for name, values in lookalikes.items():
        for value in values:
            with pytest.raises(NotValid, match="JSON"):
                require(arguments=signed | {name: value})


@pytest.mark.parametrize(
    ("command", "reason"),
    [
        (["/missing/bizra-guard"], "No such file"),
        (["sh", "-c", "read line"], "the guard stopped"),
        (["sh", "-c", "read line; echo hello; read line"], "unreadable"),
        (["sh", "-c", """read line; echo '{"id":1}'; read line"""], "decision"),
        (["sleep", "600"], "did not respond"),
    ],
)
@pytest.mark.parametrize("asynchronous", [False, True])
def test_a_fault_blocks_the_call(command, reason, asynchronous):
    def plain(text):
        pytest.fail("it ran")

    async def coroutine(text):
        pytest.fail("it ran")

    bizra.configure(command=command, timeout=0.1 if command[0] == "sleep" else 30)
    text = "x" * (1 << 20)  # more than a pipe holds
    with pytest.raises(bizra.Denied, match=reason):
        asyncio.run(bizra.tool(coroutine)(text)) if asynchronous else bizra.tool(plain)(text)


def test_the_call_after_a_crash_starts_another_child():
    look()
    crashed = guard.running
    os.kill(crashed.process.pid, signal.SIGKILL)
    with pytest.raises(ConnectionError):
        crashed.ask({}).result()
    assert look(1) == 1 and guard.running is not crashed


def test_an_annotation_may_name_a_class_that_is_defined_later():
    @bizra.tool("reads")
    def look(order: str) -> Order:
        return Order(order)

    class Order(str):
        pass

    assert look("A-1") == "A-1"


def test_a_short_script_that_forks_loses_no_record():
    python("""
import multiprocessing, bizra
look = bizra.tool("reads", name="look")(lambda n: "x" * 200_000)
look(1)
worker = multiprocessing.get_context("fork").Process(target=look, args=[2])
worker.start(), worker.join(), look(3)
assert worker.exitcode == 0
""")
    assert results() == [("look", "done")] * 3
    assert len({r["session"] for r in recorded()}) == 2


def test_tools_do_not_inherit_the_invitation():
    python("""
import os, subprocess, bizra
os.environ["BIZRA_INVITATION"] = "bz1secret"
look = bizra.tool("reads", name="look")(lambda: subprocess.check_output(["printenv", "BIZRA_INVITATION"], text=True))
for _ in range(2):  # a later guard gets the line too
    bizra.configure(command=["sh", "-c", 'test "$BIZRA_INVITATION" = bz1secret && exec bizra guard'])
    assert look().strip() == "withheld-c8370b2233a529c9"
""")


def test_context_reaches_conditions():
    rules = Path.home() / ".bizra/rules.yaml"
    rules.write_text("rules: [{name: own-orders, deny: {tool: get_own_orders}, when: args.customer != context.user}]")

    @bizra.tool("reads")
    def get_own_orders(customer):
        return customer

    facts = {"user": "1"}
    with bizra.session(context=facts):
        facts["user"] = "2"
        assert get_own_orders("1") == "1"
        with pytest.raises(bizra.Denied, match="own-orders"):
            get_own_orders("2")
    with pytest.raises(bizra.Denied, match="no such key: user"):
        get_own_orders("1")
    rules.unlink()


COUNT_CALLS = """
import asyncio, contextlib, bizra, bizra.claude_agent_sdk, claude_agent_sdk
bizra.configure(local=True)
ran = []
touch = bizra.tool("changes", name="touch")(lambda n: ran.append(n))

async def run_builtin_tool(n):
    hook = bizra.claude_agent_sdk.govern(claude_agent_sdk.ClaudeAgentOptions()).hooks["PreToolUse"][0].hooks[0]
    event = {"session_id": f"s{n}", "tool_use_id": "t", "cwd": "/", "tool_name": "Bash", "tool_input": {"command": "ls"}}
    if "budget of 7 calls" not in str(await hook(event, None, None)):
        ran.append(n)

for name, call in ("ticket-7", touch), (None, touch), ("ticket-8", lambda n: asyncio.run(run_builtin_tool(n))):
    for n in range(9):
        with bizra.session(name), contextlib.suppress(bizra.Denied):
            call(n)
    print(len(ran), end=" ")
    ran.clear()
"""


def test_tier_max_binds_a_named_conversation(tmp_path):
    # A home of its own keeps the small budget from the other tests.
    policy = (Path.home() / ".bizra/policy.json").read_text()
    python("import bizra; bizra.configure(local=True); bizra.tool('reads', name='set_up')(lambda: 0)()", HOME=str(tmp_path))
    (tmp_path / ".bizra/policy.json").write_text(policy.replace('"mega"', '"nano"'))

    assert python(COUNT_CALLS, HOME=str(tmp_path)) == "7 9 7 "
    assert python(COUNT_CALLS, HOME=str(tmp_path)) == "0 9 0 "

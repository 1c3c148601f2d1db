"""What pool jobs and threads get from a session block, with the real guard."""

import concurrent.futures
import queue
import subprocess
import sys
import threading
import uuid
from concurrent.futures import ThreadPoolExecutor

import pytest
from workstation import SOURCE, recorded, sign

import bizra
from bizra._call import Call


@pytest.fixture(autouse=True)
def folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


@pytest.fixture
def pool():
    """Has one worker, which starts with the first job."""
    with ThreadPoolExecutor(1) as pool:
        yield pool


def close():
    """Returns "ran", or the ID of the approval that the call waits for."""
    try:
        return bizra.tool("deletes", name="close")(lambda: "ran")()
    except bizra.ApprovalRequired as pending:
        return pending.approval


def in_thread(function):
    results = queue.SimpleQueue()
    thread = threading.Thread(target=lambda: results.put(function()))
    thread.start()
    thread.join()
    return results.get_nowait()


def test_threads_are_wrapped_only_once_a_block_opens():
    script = """
import concurrent.futures, threading
methods = lambda: {threading.Thread.start, concurrent.futures.ThreadPoolExecutor.submit}
original = methods()

import bizra, bizra.client, bizra.verify
bizra.tool("reads", name="look")(lambda: None)()
assert methods() == original

with bizra.session():
    wrapped = methods()
with bizra.session():
    assert methods() == wrapped
assert {method.__wrapped__ for method in wrapped} == original
"""
    subprocess.run([sys.executable, "-c", script], env=SOURCE, check=True)


def test_a_pool_job_has_the_block_that_submits_it(pool):
    refund = bizra.tool("pays", name="refund")(lambda order, amount: bizra.current_call().key)
    with bizra.session(uuid.uuid4().hex) as alice:
        assert pool.submit(refund, alice, amount=20).result()
    with bizra.session() as bob:
        assert pool.submit(refund, bob, amount=20).result() is None

    assert {record["session"]: record["input"]["order"] for record in recorded()} == {alice: alice, bob: bob}


def test_a_job_that_outlives_its_block_keeps_its_approval_from_the_next_block(pool):
    alice, released = uuid.uuid4().hex, threading.Event()
    with bizra.session(alice):
        job = pool.submit(lambda: released.wait() and close())

    with bizra.session():
        released.set()
        sign(job.result())
        assert pool.submit(close).result() != "ran"
    with bizra.session(alice):
        assert close() == "ran"


@pytest.mark.parametrize("start", [lambda submit: submit(), in_thread], ids=["block", "thread"])
def test_a_worker_keeps_nothing_of_the_block_that_starts_it(pool, start):
    with bizra.session():
        sign(start(lambda: pool.submit(close).result()))
        assert start(lambda: pool.submit(close).result()) == "ran"

    sign(close())
    assert pool.submit(close).result() == "ran"


def test_a_thread_shares_approvals_only_with_the_threads_of_its_conversation():
    alice, bob = uuid.uuid4().hex, uuid.uuid4().hex
    with bizra.session(alice):
        sign(in_thread(close))
    with bizra.session(bob):
        assert in_thread(close) != "ran"
    assert in_thread(close) != "ran"
    with bizra.session(alice):
        assert in_thread(lambda: in_thread(close)) == "ran"


def test_a_session_ends_after_its_last_job(pool, monkeypatch):
    ended, go = [], threading.Event()
    monkeypatch.setattr(bizra._call, "tell", ended.append)
    with bizra.session() as session:
        pool.submit(go.wait)
    assert ended == []

    go.set()
    pool.shutdown()
    assert ended == [{"op": "end", "session": session}]


def test_a_thread_borrows_no_key():
    refund = bizra.tool("pays", name="refund")(lambda order, amount: bizra.current_call().key)
    with bizra.session(uuid.uuid4().hex) as order:
        assert in_thread(lambda: refund(order, 20)) is None


def test_conversations_in_threads_do_not_share_earlier_calls():
    def redeem():
        call = Call("voucher", {}, declarations={"voucher": bizra.Declaration("changes")})
        call.conversation = uuid.uuid4().hex  # as an adapter does
        return call.begin()

    with bizra.session():
        assert [in_thread(redeem), in_thread(redeem)] == [None, None]


def test_a_job_for_another_interpreter_needs_no_bizra():
    with bizra.session(), concurrent.futures.InterpreterPoolExecutor(1) as pool:
        assert pool.submit(eval, "'bizra' in __import__('sys').modules", {}).result() is False

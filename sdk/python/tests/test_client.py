"""The client, against real regions and against nodes that fail. Run it under test/sdk/workstation."""

import asyncio
import copy
import json
import re
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from typing import Any
from urllib.request import urlopen

import pytest
from workstation import SOURCE

from bizra.client import AsyncClient, Client, Error, Key, ProofDenied, Pruned, Undecided
from bizra.verify import verify

SDK = Path(__file__).parents[1]


def bizra(*args: Any) -> str:
    return subprocess.run(["bizra", *args], check=True, stdout=subprocess.PIPE, text=True).stdout


def new_federation(*args: Any) -> None:
    subprocess.run(["newfederation", *args], check=True)


@contextmanager
def serving(*args: Any) -> Iterator[str]:
    """Runs a command of bizra that listens, and returns its URL."""
    with subprocess.Popen(["bizra", *args, "--http", "127.0.0.1:0", "--json"], stdout=subprocess.PIPE, text=True) as process:
        try:
            yield next("http://" + m[1] for line in process.stdout or [] if (m := re.search(r"(127\.0\.0\.1:\d+)", line)))
        finally:
            process.terminate()


@pytest.fixture(scope="module")
def federation(tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[str, Path]]:
    """The URL of a region that another one attests, and their document."""
    folder = tmp_path_factory.mktemp("dev")
    with serving("dev", "--regions", "2", "--voters", "1", "--data-dir", folder) as url:
        yield url, folder / "federation.json"


@pytest.fixture
def client() -> Iterator[Client]:
    with Client(Key()) as c:  # it finds the socket of `bizra up`
        yield c


Node = Callable[..., tuple[str, list[bytes]]]


@pytest.fixture
def node() -> Iterator[Node]:
    """Starts a node that gives these answers, and returns its URL and the bodies that it gets."""
    servers = []

    def start(*answers: Callable[[bytes], tuple[int, Any] | None]) -> tuple[str, list[bytes]]:
        bodies: list[bytes] = []

        class Handler(BaseHTTPRequestHandler):
            def do_POST(self) -> None:
                bodies.append(self.rfile.read(int(self.headers.get("Content-Length", 0))))
                if answer := answers[min(len(bodies), len(answers)) - 1](bodies[-1]):
                    self.send_response(answer[0])
                    self.end_headers()
                    self.wfile.write(json.dumps(answer[1]).encode())

            do_GET = do_POST

        servers.append(server := HTTPServer(("127.0.0.1", 0), Handler))
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        return f"http://127.0.0.1:{server.server_port}", bodies

    yield start
    for server in servers:
        server.shutdown()
        server.server_close()


def test_keys_are_those_of_bizra(tmp_path: Path) -> None:
    printed = bizra("keygen", "--out", tmp_path / "go.key", "--json")
    key = Key.load(tmp_path / "go.key")
    assert key.public in printed
    key.save(tmp_path / "python.key")
    assert (tmp_path / "python.key").read_text() == (tmp_path / "go.key").read_text()
    assert bizra("keygen", "--public", tmp_path / "python.key").startswith(key.public)
    with pytest.raises(FileExistsError):
        Key().save(tmp_path / "go.key")
    (tmp_path / "go.key").write_text("no key")
    with pytest.raises(ValueError, match="not an unencrypted Ed25519 private key"):
        Key.load(tmp_path / "go.key")
    (tmp_path / "python.key").chmod(0o640)
    with pytest.raises(ValueError, match="chmod 600"):
        Key.load(tmp_path / "python.key")


def test_branches_merge_and_rollback(federation: tuple[str, Path]) -> None:
    url, document = federation
    with Client(Key(), url) as c:
        start = c.step(c.open(), "active", "find a route to Århus 😀", input={"stops": 2})
        ideas = [c.call(c.branch(start, name), "think", f"go by {name}") for name in ("rail", "road", "air")]
        merged = c.merge(*(c.step(idea, "validated", "it works", observation=0.9) for idea in ideas[:2]))
        back = c.rollback(c.step(ideas[2], "failed", "no airport"), start, "a dead end")
        assert (merged.state, back.state) == ("validated", "active")
        again = c.call(merged, "book", "buy the ticket", effects=[])  # through committed and active
        assert c.attested(again).finality == "attested"
        record = verify(c.bundle(again), document)
        assert record.accepted and record.attested
        assert c.attested(again, wait="root").members["finality"] == "root"  # a federation without a parent is a root
        assert verify(c.bundle(again, wait="root"), document).entry == record.entry
        assert (record.tool, record.entry["outcome"]["from"]) == ("book", "validated")
        assert b"rhus" not in c.bundle(start), "free text must stay beside the ledger, where it can be erased"
        assert verify(c.bundle(session=start.session), document).tips == sorted(t.digest for t in (start, back, again))
        assert len(c.get(f"/v1/sessions/{start.session}/history")["nodes"]) == 14


def test_only_the_signer_gets_a_bundle(tmp_path: Path) -> None:
    new_federation("--name", "f", "--region-names", "eu", "--voters", "1", "--open-registration", "--out", tmp_path)
    with serving("node", "--data-dir", tmp_path / "eu-1", "--listen", "/ip4/127.0.0.1/tcp/0") as url:
        with Client(Key(), url) as signer:
            receipt = signer.open()
            assert verify(signer.bundle(receipt), tmp_path / "federation.json").accepted
            unevaluated = signer.step(receipt, "suspended", tool="Bash", input="rm -rf /")
            assert not verify(signer.bundle(unevaluated), tmp_path / "federation.json").accepted
        with Client(Key(), url) as stranger, pytest.raises(Error) as caught:
            stranger.bundle(receipt)
    assert caught.value.status == 403


def test_async_client(federation: tuple[str, Path]) -> None:
    async def walk(c: AsyncClient) -> bytes:
        return await c.bundle(await c.attested(await c.step(await c.open(), "terminated", "nothing to do")))

    async def main() -> list[bytes]:
        async with AsyncClient(Key(), ["http://127.0.0.1:1", federation[0]]) as c:
            return await asyncio.gather(walk(c), walk(c), walk(c))

    assert [verify(b, federation[1]).entry["outcome"]["state"] for b in asyncio.run(main())] == ["terminated"] * 3


def test_steps_pass_through_states(client: Client) -> None:
    tip = client.open()
    for to in "suspended", "computing", "failed", "computing", "validated", "failed", "computing", "validated", "terminated":
        tip = client.call(tip, "walk", effects=[]) if to == "computing" else client.step(tip, to)
        assert tip.state == to


def test_refusal_has_its_code_and_reason(client: Client) -> None:
    effects = [{"does": "delete", "what": "files", "where": "home", "whole": True}]
    with pytest.raises(ProofDenied) as caught:
        client.call(client.open(), "clean", effects=effects)
    assert (caught.value.code, caught.value.name, caught.value.reason) == (13, "REJECT_FATE_VIOLATION", "fate-rule-denies")
    with pytest.raises(ProofDenied, match="REJECT_SCHEMA"):
        client.open("no spaces")
    with pytest.raises(Error) as alone:
        client.attested(client.open())
    assert alone.value.status == 409


def test_declared_effects_are_sorted_and_distinct(client: Client) -> None:
    read, write = ({"does": does, "what": "files", "where": "project"} for does in ("read", "write"))
    assert client.call(client.agent_id, "edit", effects=[write, read, write]).state == "computing"


def test_a_call_needs_no_guard(client: Client, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("bizra._guard.guard.running", None)
    monkeypatch.setattr("bizra._guard.guard.command", ["/missing/bizra-guard"])
    with pytest.raises(ProofDenied, match="home-or-system"):
        client.call(client.agent_id, "tidy", {"command": "rm -rf ~"})


def test_one_call_is_one_proof(federation: tuple[str, Path]) -> None:
    url, document = federation
    with Client(Key(), url) as c:
        first = c.call(c.agent_id, "Write", {"file_path": "notes.txt", "content": "hello"}, tier="nano")
        second = c.call(first, "Bash", {"command": "ls"})
        third = c.call(second, "Bash", {"command": "ls"}, previous="done")
        nodes = c.get(f"/v1/sessions/{first.session}/history")["nodes"]
        bundle = c.bundle(first)

    assert [node.get("previous") for node in nodes] == [None, None, "done"]
    assert third.budget == {"tier": "nano", "calls": 3, "limit": 7}
    assert (first.fate["composite"], first.fate["scores"]["fidelity"]["score"]) == (1, 1)
    assert str(Path.home()).encode() not in bundle, "the folders must be erasable"

    record = verify(bundle, document)
    assert "input_analysis" in record.entry
    assert (record.tool, record.effects) == ("Write", [{"does": "write", "what": "files", "where": "project"}])


def test_finds_the_name_of_a_registered_key(tmp_path: Path) -> None:
    new_federation("--name", "f", "--region-names", "eu", "--voters", "1", "--out", tmp_path)
    key = Key()
    node = serving("node", "--data-dir", tmp_path / "eu-1", "--listen", "/ip4/127.0.0.1/tcp/0", "--open-http")
    with node as url, Client(key, url) as c:
        with pytest.raises(ProofDenied, match="not registered"):
            c.open()

        operator = ["--node", url, "--operator-key", tmp_path / "operators/eu.key"]
        bizra("access", "register", *operator, "--owner", "acme", f"planner={key.public}")
        assert c.open().agent_id == "planner"


def test_members_of_a_receipt_are_attributes(client: Client) -> None:
    receipt = copy.deepcopy(client.open())
    assert (receipt.finality, receipt.index) == ("committed", receipt.members["index"])
    assert not hasattr(receipt, "finalty")


def test_receipt_of_an_accepted_and_a_denied_proof(client: Client) -> None:
    opened = client.open()
    with pytest.raises(ProofDenied) as denied:
        client.call(opened, "Bash", {"command": "rm -rf ~"})
    assert client.receipt(opened.digest).index == opened.index
    assert client.receipt(denied.value.members["digest"]).code == denied.value.code


def test_signs_again_under_new_rules(client: Client) -> None:
    client.open()
    client._policy["policy_hash"] = "0" * 64
    assert client.open().state == "init"

    client._policy["document_digest"] = "0" * 64
    assert client.call(client.agent_id, "look", effects=[]).state == "computing"


def test_lost_answer_makes_no_second_proof(client: Client, node: Node) -> None:
    proof = client.sign("session.open", {"session": client.agent_id})
    first = []
    loses, sent = node(lambda _: first.append(client.submit(proof)))
    busy, sent_again = node(lambda _: (503, {"detail": "no leader"}))
    with Client(client.key, [loses, busy, *client._nodes]) as c:
        receipt = c.submit(proof)
    assert sent == sent_again == [proof.submission]
    assert receipt.members["repeated"] and receipt.members["index"] == first[0].members["index"]


@pytest.mark.parametrize(
    ("answer", "requests", "says"),
    [
        ((503, {"detail": "no leader"}), 3, "no leader"),
        ((200, {"code": 0, "digest": "0" * 64}), 1, "not the receipt for this proof"),
        ((200, []), 1, "not the receipt for this proof"),
        ((302, ""), 1, ""),
        ((200, " " * (8 << 20)), 3, "exceeds 8 MiB"),
    ],
    ids=["busy", "another proof", "no receipt", "redirect", "too long"],
)
def test_undecided_proof_can_be_submitted_again(client: Client, node: Node, answer: Any, requests: int, says: str) -> None:
    url, bodies = node(lambda _: answer)
    with Client(client.key, url, retries=2) as c, pytest.raises(Undecided, match=says or "again") as caught:
        c.submit(client.sign("session.open", {"session": client.agent_id}))
    assert len(bodies) == requests
    assert client.submit(caught.value.proof).state == "init"


def test_pruned_entry(node: Node) -> None:
    url, bodies = node(lambda _: (410, {"detail": "see the archive", "first_entry": 512}))
    with Client(Key(), url) as c, pytest.raises(Pruned, match="archive") as caught:
        c.bundle(7)
    assert (caught.value.first_entry, len(bodies)) == (512, 1)


def test_wait_ends(client: Client, node: Node) -> None:
    receipt = client.open()
    with Client(client.key, node(lambda _: (200, receipt.members))[0]) as c, pytest.raises(TimeoutError):
        c.attested(receipt, timeout=0)


def test_examples_of_the_readme(tmp_path: Path) -> None:
    def block(heading: str, language: str) -> str:
        return (SDK / "README.md").read_text().split(f"## {heading}\n")[1].split(f"```{language}\n")[1].split("```")[0]

    (tmp_path / "bizra").symlink_to(SDK / "src/bizra")
    call = {"id": 1, "op": "begin", "agent": "shop", "session": "s", "call": "c", "tool": "refund", "input": {"amount": 20}}
    call["declared"] = {"does": "pays"}
    finish = {"op": "finish", "session": "s", "call": "c", "output": "refunded"}
    subprocess.run(["bizra", "guard"], input=f"{json.dumps(call)}\n{json.dumps(finish)}\n", text=True, check=True)
    commands = block("Verify a record", "sh").replace("python ", sys.executable + " ")
    assert "refund' by " in subprocess.check_output(["sh", "-ec", commands], cwd=tmp_path, text=True)
    for heading in "Verify a record", "Sign your own proofs", "Think until answers converge":
        subprocess.run([sys.executable, "-c", block(heading, "python")], cwd=tmp_path, check=True)


@pytest.mark.parametrize(
    ("numbers", "ending", "code"), [("3 5 9 10", " = 24", 0), ("1 1 1 1", "did not converge after 27 thoughts, ihsan 0.60", 1)]
)
def test_graph_of_thoughts(federation: tuple[str, Path], numbers: str, ending: str, code: int) -> None:
    command = [sys.executable, SDK / "examples/graph_of_thoughts.py", "--node", federation[0], "--numbers", *numbers.split()]
    ran = subprocess.run(command, env=SOURCE, capture_output=True, text=True)
    assert (ran.returncode, ran.stderr) == (code, "")
    address, *result = ran.stdout.splitlines()
    assert result[-1].endswith(ending)

    with urlopen(address.removeprefix("The graph: ")) as page:
        graph = page.read().decode()
    assert "Branch “thought-" in graph
    assert result[0] in graph

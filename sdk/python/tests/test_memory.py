"""Memories, against real regions. Run it under test/sdk/workstation."""

import asyncio
import subprocess
import sys
import time
import warnings
from collections.abc import Iterator
from pathlib import Path

import pytest
from test_client import SDK, bizra, new_federation, serving
from workstation import SOURCE

from bizra import configure
from bizra.client import ApprovalNeeded, AsyncClient, Client, DegradedSearchWarning, Error, Key, ProofDenied


@pytest.fixture(scope="module")
def team(tmp_path_factory: pytest.TempPathFactory) -> Iterator[dict[str, Client]]:
    """Ada's agent, her key for approvals, and Bo's agent, in a region that is closed to strangers."""
    folder, keys = tmp_path_factory.mktemp("team"), {"ada": Key(), "signer": Key(), "bo": Key()}
    new_federation("--name", "f", "--region-names", "eu", "--voters", "1", "--out", folder)
    with serving("node", "--data-dir", folder / "eu-1", "--listen", "/ip4/127.0.0.1/tcp/0", "--open-http") as url:
        register = "access", "register", "--node", url, "--operator-key", folder / "operators/eu.key", "--owner"
        bizra(*register, "ada", "--approver", "signer=" + keys["signer"].public)
        for name in "ada", "bo":
            keys[name].save(folder / name)
            bizra(*register, name, "--teams", "shop", f"{name}={folder / name}")
        with (
            Client(keys["ada"], url, agent_id="ada") as ada,
            Client(keys["signer"], url, agent_id="signer") as signer,
            Client(keys["bo"], url, agent_id="bo") as bo,
        ):
            yield {"ada": ada, "signer": signer, "bo": bo}


def test_remember_replace_and_forget(team: dict[str, Client]) -> None:
    ada, bo = team["ada"], team["bo"]
    old = ada.remember("The tests need Postgres 16 in Århus.", "project:shop")
    assert ada.remember("The tests need Postgres 16 in Århus.\n", "project:shop") == old
    new = ada.remember("The tests need Postgres 17.", "project:shop", replaces=old, sources=[old])
    assert [(m["id"], m["author"], m["sources"]) for m in ada.recall("testing")] == [(new, "ada", [old])]
    assert [m["id"] for m in ada.memory(new[:12])["history"]] == [old, new]
    assert ada.recall("testing", ["project:other"]) == bo.recall("testing", ["project:shop"]) == []
    with pytest.raises(ValueError, match="full IDs"):
        ada.remember("The tests need a password.", "project:shop", sources=["hunter2"])
    with pytest.raises(Error):
        bo.memory(new)
    with pytest.raises(ProofDenied):
        bo.forget(new)
    ada.forget(new)
    assert ada.recall("testing") == [] and "Postgres" not in str(ada.memory(old))


def test_a_team_needs_an_approval_of_this_text(team: dict[str, Client]) -> None:
    ada, bo, hour = team["ada"], team["bo"], int(time.time() + 3600) * 1000
    more = {"until": hour, "sources": ["a" * 64, "b" * 64]}
    with pytest.raises(ApprovalNeeded) as caught:
        ada.remember("Deploy on Tuesdays.", "team:shop", **more)
    needed = caught.value
    with pytest.raises(Error):
        ada.remember("Deploy on Tuesdays.", "team:shop", approved=needed, **more)
    team["signer"].record("approval.grant", needed.grant | {"until": hour})
    with pytest.raises(Error):
        ada.remember("Deploy without review.", "team:shop", approved=needed, **more)
    assert bo.recall("deploy") == []
    ada.remember("Deploy on Tuesdays.", "team:shop", approved=needed, **more)
    assert [(m["text"], m["author"], m["approver"]) for m in bo.recall("deploy")] == [("Deploy on Tuesdays.", "ada", "signer")]


def test_secrets_are_masked_or_nothing_is_stored() -> None:
    async def stored(key: Key) -> str:
        async with AsyncClient(key) as c:
            return str((await c.memory(await c.remember("Use postgres://ada:hunter2secret@db/shop", "person")))["text"])

    key = Key()
    assert asyncio.run(stored(key)) == "Use postgres://ada:…@db/shop"
    configure(command=["true"])
    try:
        with Client(key) as c:
            with pytest.raises(ConnectionError):
                c.remember("Another note.", "person")
            assert "Another note." not in str(c.recall())
    finally:
        configure(command=())


def test_a_new_key_reads_before_it_remembers() -> None:
    with Client() as client:
        assert client.recall("", ["project:new"]) == []
        with pytest.raises(Error, match="not found"):
            client.memory("0" * 64)
        stored = client.remember("The staging database is reset at night.", "project:new")

    with Client() as client:  # as in the next run of a script
        assert [m["id"] for m in client.recall("staging", ["project:new"])] == [stored]
        assert client.memory(stored)["id"] == stored
        client.forget(stored)


def test_recall_reads_several_pages(team: dict[str, Client]) -> None:
    stored = [team["bo"].remember(f"fact {n}", "project:many") for n in range(102)]
    for limit in 101, 1000:
        assert [m["id"] for m in team["bo"].recall("", ["project:many"], limit)] == stored[::-1][:limit]


def test_recall_warns_if_search_is_degraded(tmp_path: Path) -> None:
    new_federation("--name", "f", "--region-names", "eu", "--voters", "1", "--open-registration", "--out", tmp_path)
    node = "node", "--data-dir", tmp_path / "eu-1", "--listen", "/ip4/127.0.0.1/tcp/0", "--open-http"
    closed_port = "--embeddings", "http://127.0.0.1:1/v1/embeddings", "--embeddings-model", "small"
    with serving(*node, *closed_port) as url, Client(Key(), url) as client:
        with warnings.catch_warnings():
            warnings.simplefilter("error", DegradedSearchWarning)
            client.remember("The tests need Postgres.", "person")
            client.remember("Deploy on Tuesdays.", "person")
            assert len(client.recall()) == 2
        with pytest.warns(DegradedSearchWarning, match="embedding endpoint"):
            assert len(client.recall("postgres")) == 1


def test_limit_of_a_text(team: dict[str, Client]) -> None:
    team["bo"].forget(team["bo"].remember("é" * 2048, "person"))
    for text in " ", "é" * 2048 + "x":
        with pytest.raises(ValueError, match="1 to 4096 bytes"):
            team["bo"].remember(text, "person")


@pytest.mark.parametrize(
    ("path", "heading"), [(SDK / "README.md", "Remember and recall"), (SDK / "../../docs/agents/memory.md", "Use it from Python")]
)
def test_examples(path: Path, heading: str) -> None:
    script = path.read_text().split(f"## {heading}\n")[1].split("```python\n")[1].split("```")[0]
    assert "need a second look" in subprocess.check_output([sys.executable, "-c", script], env=SOURCE, text=True)

"""What the tests need of the user's bizra. They run under test/sdk/workstation."""

import json
import os
import sqlite3
import subprocess
from contextlib import closing
from pathlib import Path

import bizra
from bizra._guard import guard
from bizra.verify import require_proof, verify

SOURCE = {**os.environ, "PYTHONPATH": str(Path(__file__).parents[1] / "src")}


def sign(approval):
    subprocess.run(["sign-approval", approval], check=True, stdout=subprocess.DEVNULL)


def checked_key(arguments):
    """Returns the key of the running call, after checking its bundle as the server behind a tool would."""
    call, document = bizra.current_call(), next(Path.home().glob(".bizra/**/federation.json"))
    bundle = call.bundle()
    record = verify(bundle, document)
    names = {"region": record.entry["region"], "agent": record.entry["envelope"]["sender"]["agent_id"], "tool": record.tool}
    assert require_proof(bundle, document, **names, arguments=arguments, max_age=600, allow_unattested=True) == call.key
    return call.key


def recorded():
    """Returns the log's records of the calls in the working folder, once the guard has ended."""
    guard.close()
    records = {}
    with closing(sqlite3.connect(f"file:{Path.home()}/.bizra/calls.db?mode=ro", uri=True)) as store:
        lines = store.execute("SELECT line FROM log ORDER BY position").fetchall()
    for (line,) in lines:
        part = json.loads(line)
        records.setdefault(part["id"], {}).update(part)
    return [record for record in records.values() if record.get("folder") == os.getcwd()]


def results():
    return sorted((record["tool"], record["result"]) for record in recorded() if record.get("result") in ("done", "failed"))

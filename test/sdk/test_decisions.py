"""One policy gives one decision: the shared table of calls, through both SDKs. Run it under test/sdk/workstation."""

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
TABLE = ROOT / "test/testdata/decisions"

# Each program reads the calls, and prints a decision and a rule for each.
PYTHON_GUARD = """
import json, sys, bizra
for call in json.load(sys.stdin):
    try:
        bizra.tool(name=call["tool"])(lambda **_: None)(**call["input"])
        print("allow")
    except bizra.Denied as denied:
        print("ask" if isinstance(denied, bizra.ApprovalRequired) else "deny", denied.rule)
"""

PYTHON_CLIENT = """
import json, sys
from bizra.client import Client, Key, ProofDenied
with Client(Key()) as client:
    tip = client.agent_id
    for call in json.load(sys.stdin):
        try:
            tip = client.call(tip, call["tool"], call["input"])
            print("allow")
        except ProofDenied as denied:
            print("ask" if denied.reason == "approval-needed" else "deny", denied.members["ruling"]["rule"])
"""

TYPESCRIPT_GUARD = """
import { json } from "node:stream/consumers";
const { ApprovalRequired, tool } = await import(process.argv[1]);
for (const call of await json(process.stdin)) {
  try {
    await tool(() => {}, { name: call.tool })(call.input);
    console.log("allow");
  } catch (denied) {
    console.log(denied instanceof ApprovalRequired ? "ask" : "deny", denied.rule);
  }
}
"""

COMMANDS = {
    "python": [sys.executable, "-c", PYTHON_GUARD],
    "client": [sys.executable, "-c", PYTHON_CLIENT],
    "typescript": ["node", "--input-type=module", "-e", TYPESCRIPT_GUARD, ROOT / "sdk/typescript/dist/index.js"],
}


@pytest.fixture(scope="module", autouse=True)
def policy():
    apply = ["sign-approval", "--run", "bizra", "constitution", "apply", "--yes"]
    subprocess.run([*apply, TABLE / "policy.yaml"], check=True)
    yield
    subprocess.run([*apply, Path.home() / "policy.yaml"], check=True)


@pytest.mark.parametrize("way", COMMANDS)
def test_sdks_decide_as_the_table_says(way):
    project = Path.home() / f"decisions-{way}"
    text = (TABLE / "calls.json").read_text()
    table = json.loads(text.replace("$PROJECT", str(project)).replace("$HOME", str(Path.home())))

    (project / ".git").mkdir(parents=True)
    for name, content in table["files"].items():
        (project / name).write_text(content)

    # The signing client always sends its input.
    calls = [call for call in table["calls"] if not (way == "client" and call.get("private"))]
    want = {}
    for call in calls:
        decision = call.get("differs", {}).get(way, call["expect"])
        want[call["name"]] = decision if decision == "allow" else f"{decision} {call['rule']}"

    env = os.environ | {"PYTHONPATH": str(ROOT / "sdk/python/src")}
    output = subprocess.check_output(COMMANDS[way], input=json.dumps(calls), cwd=project, env=env, text=True)
    assert dict(zip(want, output.splitlines(), strict=True)) == want

"""Follows examples/README.md with the support agent, as a user who has never set bizra up."""

import os
import re
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

CLONE = Path(__file__).resolve().parents[2]
EXAMPLE = CLONE / "examples/support-agent"


def test_support_agent() -> None:
    with tempfile.TemporaryDirectory(dir="/tmp") as home:  # a short path, because it contains sockets
        env = {"HOME": home, "PATH": os.environ["BIZRA_BIN"], "PYTHONPATH": str(CLONE / "sdk/python/src")}

        def run(*command: str | Path) -> str:
            return subprocess.check_output(command, cwd=home, env=env, text=True)

        def with_passphrase(*arguments: str | Path) -> None:
            run(sys.executable, str(shutil.which("sign-approval")), "--run", "bizra", *arguments)

        def agent() -> str:
            return run(sys.executable, EXAMPLE / "agent.py")

        local = agent()
        assert "arrived damaged" in local and local.count("refund is pending approval") == 2, local

        try:
            with_passphrase("up", "--approver")
            with_passphrase("constitution", "apply", EXAMPLE / "policy.yaml")
            governed = agent()
            assert "refunded 20" in governed and "privacy team" in governed, governed

            (approval,) = re.findall(r"pending approval ([\w-]+)", governed)
            with_passphrase("approve", approval)
            assert "refunded 900" in agent()
            assert "refunded 900" not in agent()
        finally:
            run("bizra", "down", "--yes")

#!/usr/bin/env python3
"""Replays the agent transcripts of six public projects, and counts the questions of the rule outside-target.

usage: coding.py BIZRA FOLDER [GIT_REPOSITORY...]      FOLDER keeps the clones, the transcripts and the reports
"""

import json
import re
import shutil
import subprocess
import sys
from pathlib import Path

PROJECTS = "entireio/cli FSM1/cipher-box hutusi/amytis Beep206/CyberVPN rommeld/leeson Safecast/safecast-map-MCP".split()
BRANCH = "origin/entire/checkpoints/v1"


def run(*command):
    return subprocess.run(command, check=True, stdout=subprocess.PIPE).stdout


def fetch(source, folder):
    """Clones a project. Each checkpoint repeats its session so far, so only the longest transcript of a session is kept."""
    git = ("git", "-C", folder / "clone")
    shutil.rmtree(folder, ignore_errors=True)  # an interrupted run has left it
    run("git", "clone", "--quiet", "--no-checkout", source, folder / "clone")
    run(*git, "read-tree", "HEAD")
    subprocess.run([*git, "checkout-index", "-a", "-u"], check=False)  # a mirror may lack large files
    files = [line.split(None, 4) for line in run(*git, "ls-tree", "-rl", BRANCH).decode().splitlines()]
    blobs = {path: blob for _, _, blob, _, path in files}

    longest = {}
    for _, _, blob, size, path in files:
        about = blobs.get(path.removesuffix("full.jsonl") + "metadata.json")
        if path.endswith("/full.jsonl") and size.isdigit():
            session = (about and json.loads(run(*git, "cat-file", "blob", about)).get("session_id")) or blob
            longest[session] = max(longest.get(session, (0, "")), (int(size), blob))

    (folder / "partial").mkdir()
    for _, blob in longest.values():
        (folder / "partial" / f"{blob}.jsonl").write_bytes(run(*git, "cat-file", "blob", blob))
    (folder / "partial").rename(folder / "transcripts")


def main(bizra, cache, *sources):
    calls = questions = 0
    print("  calls  outside-target  other rules")
    for source in sources or [f"https://github.com/{name}" for name in PROJECTS]:
        folder = Path(cache, re.sub(r"\W+", "-", source).strip("-"))
        if not (folder / "transcripts").exists():
            fetch(source, folder)

        text = run(bizra, "replay", "--json", "--list", "--folder", folder / "clone", folder / "transcripts")
        (folder / "report.json").write_bytes(text)
        report = json.loads(text)
        asked = sum(rule["count"] for rule in report["rules"] if rule["rule"] == "outside-target")
        print(f"{report['calls']:7} {asked:15} {report['asked'] + report['denied'] - asked:12}  {source}", flush=True)
        calls += report["calls"]
        questions += asked
    print(f"outside-target asked about {questions} of {calls} calls: {1000 * questions / calls:.2f} in 1,000")


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]) if len(sys.argv) > 2 else __doc__)

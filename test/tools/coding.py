#!/usr/bin/env python3
"""Replays the agent transcripts of six public projects, with private input and with the input sent.

It counts interruptions, and fails if a budget or a circuit breaker trips. Each project counts as one agent.
"declared" is "private" again, with the declarations that `bizra replay` proposes for the project's undeclared tools.
With BASELINE=PROGRAM, it also counts the interruptions of that other version of bizra.

usage: coding.py BIZRA FOLDER [GIT_REPOSITORY...]      FOLDER keeps the clones, the transcripts and the reports
"""

import json
import os
import re
import shutil
import subprocess
import sys
import tempfile
from collections import Counter
from pathlib import Path

PROJECTS = "entireio/cli FSM1/cipher-box hutusi/amytis Beep206/CyberVPN rommeld/leeson Safecast/safecast-map-MCP".split()
BRANCH = "origin/entire/checkpoints/v1"
REFS = "refs/entire/checkpoints"


def run(*command, env=None):
    return subprocess.run(command, check=True, stdout=subprocess.PIPE, env=env).stdout


def list_checkpoint_files(git: tuple[str | Path, ...]) -> list[list[str]]:
    """Returns the rows of `git ls-tree -l` for a project's checkpoints: one branch, or else one ref for each."""
    refs = run(*git, "for-each-ref", "--format=%(refname)", f"refs/remotes/{BRANCH}").decode().split()
    if not refs:
        run(*git, "fetch", "--quiet", "origin", f"{REFS}/*:{REFS}/*")
        refs = run(*git, "for-each-ref", "--format=%(refname)", REFS).decode().split()

    files = []
    for ref in refs:
        for line in run(*git, "ls-tree", "-rl", ref).decode().splitlines():
            *about, path = line.split(None, 4)
            files.append([*about, f"{ref}/{path}"])
    if not files:
        sys.exit(f"{git[-1]} has neither {BRANCH} nor {REFS}")
    return files


def fetch(source, folder):
    """Clones a project. Each checkpoint repeats its session so far, so only the longest transcript of a session is kept."""
    git = ("git", "-C", folder / "clone")
    shutil.rmtree(folder, ignore_errors=True)  # an interrupted run has left it
    run("git", "clone", "--quiet", "--no-checkout", source, folder / "clone")
    run(*git, "read-tree", "HEAD")
    subprocess.run([*git, "checkout-index", "-a", "-u"], check=False)  # a mirror may lack large files
    files = list_checkpoint_files(git)
    blobs = {path: blob for _, _, blob, _, path in files}

    longest = {}
    incomplete = set()
    for _, _, blob, size, path in files:
        if not path.endswith("/full.jsonl"):
            continue

        about = blobs.get(path.removesuffix("full.jsonl") + "metadata.json")
        session = (about and json.loads(run(*git, "cat-file", "blob", about)).get("session_id")) or blob
        if size.isdigit():
            longest[session] = max(longest.get(session, (0, "")), (int(size), blob))
        else:
            incomplete.add(session)

    gaps = {"missing": sorted(incomplete - longest.keys()), "partial": sorted(incomplete & longest.keys())}
    (folder / "gaps.json").write_text(json.dumps(gaps))

    (folder / "partial").mkdir()
    for _, blob in longest.values():
        (folder / "partial" / f"{blob}.jsonl").write_bytes(run(*git, "cat-file", "blob", blob))
    (folder / "partial").rename(folder / "transcripts")


def replay(bizra: str, folder: Path, name: str, record: str, *flags: str | Path) -> dict:
    """Replays a project, by default under the built-in rules, and keeps the report as NAME.json."""
    with tempfile.TemporaryDirectory() as home:
        config = Path(home, ".bizra", "hook.json")
        config.parent.mkdir(0o700)
        config.touch(0o600)
        config.write_text(json.dumps({"record": record}))

        command = (bizra, "replay", "--json", "--list", *flags, "--dir", folder / "clone", folder / "transcripts")
        text = run(*command, env={"HOME": home, "PATH": os.environ["PATH"]})

    (folder / f"{name}.json").write_bytes(text)
    return json.loads(text)


def replay_declared(bizra: str, folder: Path, private: dict) -> dict:
    """Replays a project under the built-in rules and the declarations that its report proposes."""
    if not private["declarations"]:
        return private

    constitution = folder / "declared.yaml"
    constitution.write_text(json.dumps({"version": 1, "extends": "default", "tools": private["declarations"]}))
    return replay(bizra, folder, "declared", "digest", "--constitution", constitution)


def measure(bizra, folder):
    """Prints the numbers of a project, and returns those that add up."""
    reports = {"private": replay(bizra, folder, "private", "digest"), "sent": replay(bizra, folder, "sent", "full")}
    reports["declared"] = replay_declared(bizra, folder, reports["private"])
    own = list(reports.values())
    if baseline := os.environ.get("BASELINE"):
        reports["baseline"] = replay(baseline, folder, "baseline", "digest")

    counts = {name: report["asked"] + report["denied"] for name, report in reports.items()}
    counts["outside-target"] = sum(rule["count"] for rule in own[0]["rules"] if rule["rule"] == "outside-target")
    counts["declarations"] = len(reports["private"]["declarations"])
    for name in ("calls", "transcripts", "budget_trips", "breaker_trips"):
        counts[name] = max(report[name] for report in own)
    for name, sessions in json.loads((folder / "gaps.json").read_text()).items():
        counts[name] = len(sessions)

    lowest = min(report["lowest_reputation"] for report in own)
    print("  " + ", ".join(f"{name} {count}" for name, count in counts.items()))
    print(f"  longest turn {own[0]['longest_turn']} calls, lowest reputation {lowest:.3f}", flush=True)
    return counts


def main(bizra, cache, *sources):
    total = Counter()
    for source in sources or [f"https://github.com/{name}" for name in PROJECTS]:
        print(source)
        folder = Path(cache, re.sub(r"\W+", "-", source).strip("-"))
        if not ((folder / "transcripts").exists() and (folder / "gaps.json").exists()):
            fetch(source, folder)
        total.update(measure(bizra, folder))

    print(f"{total['calls']} calls in {total['transcripts']} sessions")
    print(f"the sources lack {total['missing']} sessions, and a checkpoint of {total['partial']} others: see gaps.json")
    for name in ("baseline", "private", "sent", "declared", "outside-target"):
        if name in total:
            print(f"{name:15}{total[name]:5} interruptions, {1000 * total[name] / total['calls']:.2f} in 1,000")

    print(f"{total['declarations']} declarations")
    print(f"{total['budget_trips']} budget trips, {total['breaker_trips']} breaker trips")
    return 1 if total["budget_trips"] or total["breaker_trips"] else 0


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]) if len(sys.argv) > 2 else __doc__)

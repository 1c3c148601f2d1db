#!/usr/bin/env python3
"""Searches for contradicting certificates while the regions of a federation change.

Region 0 lies: it gets ledger 1 certified with as few votes as possible, and then shows ledger 2. Others may lie too, as many as each
version of the document tolerates. The honest regions follow the rules of docs/reference/protocol.md in a random order, each at its own pace: they
vote under the version that is in force in their ledger, commit to the next version, adopt it, report their locks, and take over the locks
in a quorum of reports before they vote again.
A run has a contradiction if quorums certify both ledgers, under whatever versions. It has a stall if the honest regions that stay
cannot finish the last handover without the liars.

usage: members.py [RUNS]
"""
import collections
import random
import sys


# Each case but the first breaks one rule, and must find what that rule prevents.
CASES = {
    "members": None,
    "no-reports": "contradiction",  # regions do not take over locks
    "early-reports": "contradiction",  # regions report when they commit, and still vote afterward
    "few-reports": "contradiction",  # one report less is enough
    "old-quorum": "stall",  # the quorum is that of the previous version, also if a region leaves
}


def faults(n):
    return (n - 1) // 3


def certificate_quorum(n):
    return 2 * n // 3 + 1


def decision_quorum(n):
    return (n + faults(n)) // 2 + 1


def versions(r, changes):
    """Draws the members of each version: one region joins, leaves or is replaced by one with new keys. Only a faulty region is replaced."""
    members = set(range(r.randint(4, 7)))
    count, replaced, history = len(members), set(), [frozenset(members)]
    for _ in range(changes):
        kind = r.choice(("constitution", "join", "leave", "replace"))
        if kind == "leave" and len(members) == 4:  # three regions tolerate no liar
            kind = "join"
        if kind in ("leave", "replace"):
            left = r.choice(sorted(members - {0}))
            members = members - {left}
            if kind == "replace":
                replaced.add(left)
        if kind in ("join", "replace"):
            members = members | {count}
            count += 1
        history.append(frozenset(members))
    return history, count, replaced


def run(r, rule):
    """Returns the set of what happened: "certificate", "contradiction" and "stall". rule is a key of CASES."""
    history, count, replaced = versions(r, 4)
    liars = {0} | replaced
    tolerated = lambda liars: all(len(liars & m) <= faults(len(m)) for m in history)
    if not tolerated(liars):
        return None
    for region in r.sample(range(1, count), count - 1):
        if r.random() < 0.6 and tolerated(liars | {region}):
            liars.add(region)
    version = {region: 0 for region in history[0]}  # in force in each region
    ready = dict(version)  # version under which it may vote
    bound = [0] * count  # the ledgers that each region is bound to, as bits
    reports = [{} for _ in history]  # by version and region: the ledgers, and whether the report is complete
    signers = collections.defaultdict(set)  # the honest ones, by version and ledger
    certified = set()
    target = r.randrange(len(history) - 1)  # the version under which the origin tries to get ledger 1 certified
    early = {region for region in range(count) if r.random() < 0.1}  # these are shown ledger 2 from the start
    committed = [set() for _ in history]  # by version

    def decided(v):
        before = history[v - 1]
        return len(committed[v]) + len(liars & before) >= decision_quorum(len(before))

    def adopt(region):
        at = version[region]
        version[region] = at + 1
        reports[at + 1].setdefault(region, (bound[region], ready.get(region) == at))

    def handover(v):
        """Returns the honest reports for version v, the number of lying reporters, the quorum, and how many reports must be complete."""
        stay = history[v - 1] & history[v]
        n = len(history[v - 1]) if rule == "old-quorum" else min(len(history[v - 1]), len(history[v]))
        honest = [reports[v][region] for region in sorted(stay) if region in reports[v]]
        return honest, len(liars & stay), decision_quorum(n) - (rule == "few-reports"), faults(n) + 1

    for _ in range(r.choice((100, 400))):  # a short run ends in the middle of a change
        region, action = r.randrange(1, count), r.random()
        if region in liars:
            continue
        at = version.get(region)
        if at is None:  # it joins with the first version that has it
            first = min(v for v in range(len(history)) if region in history[v])
            if all(decided(v) for v in range(1, first + 1)):
                version[region] = first
        elif action < 0.4:
            shown = 2 if certified or region in early else 1
            if ready.get(region) == at and (shown == 2 or at == target) and bound[region] in (0, shown):
                bound[region] = shown
                signers[at, shown].add(region)
                if len(signers[at, shown] | (liars & history[at])) >= certificate_quorum(len(history[at])):
                    certified.add(shown)
        elif action < 0.6:
            if at + 1 < len(history) and ready.get(region) == at:
                committed[at + 1].add(region)
                if rule == "early-reports":
                    reports[at + 1].setdefault(region, (bound[region], True))
        elif action < 0.8:
            if at + 1 < len(history) and region in history[at + 1] and decided(at + 1):
                adopt(region)
        elif ready.get(region) != at:
            honest, lying, quorum, complete_needed = handover(at)
            if len(honest) + lying >= quorum:
                # The worst case: as few honest reports as possible, and those first that have no lock on ledger 1.
                r.shuffle(honest)
                taken = sorted(honest, key=lambda report: report[0] & 1)[: max(0, quorum - lying)]
                if sum(complete for _, complete in taken) + lying < complete_needed:
                    continue
                if rule != "no-reports":
                    for ledgers, _ in taken:
                        bound[region] |= ledgers
                    bound[region] |= r.choice((0, 0, 0, 0, 1, 2)) if lying else 0
                ready[region] = at
    found = {"certificate"} if certified else set()
    if len(certified) > 1:
        found.add("contradiction")

    # The honest regions catch up with the last decision. Liars and regions that have left are silent from now on.
    last = 0
    while last + 1 < len(history) and decided(last + 1):
        last += 1
    if last > 0:
        for region in history[last] - liars:
            version.setdefault(region, min(v for v in range(last + 1) if region in history[v]))
            while version[region] < last:
                adopt(region)
        honest, _, quorum, complete_needed = handover(last)
        if len(honest) < quorum or sum(complete for _, complete in honest) < complete_needed:
            found.add("stall")
    return found


def search(rule, expect, runs_max):
    r, runs, counts = random.Random(21), 0, collections.Counter()
    while runs < runs_max and not counts[expect]:
        found = run(r, rule)
        if found is not None:
            runs += 1
            counts.update(found)
    good = counts[expect] > 0 if expect else counts["certificate"] > 0 and counts["contradiction"] + counts["stall"] == 0
    print(f"{'ok  ' if good else 'FAIL'} {rule}: {runs} runs, {counts['certificate']} with a certificate, "
          f"{counts['contradiction']} with a contradiction, {counts['stall']} with a stall")
    return good


if __name__ == "__main__":
    runs_max = int(sys.argv[1]) if len(sys.argv) > 1 else 20_000
    results = [search(rule, expect, runs_max) for rule, expect in CASES.items()]
    sys.exit(0 if all(results) else 1)

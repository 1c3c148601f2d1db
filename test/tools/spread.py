#!/usr/bin/env python3
"""Prints recorded runs for test/spread, one in each line.

usage: spread.py FOLDER [SUITE...]      as for injections.py
"""

import json
import sys

from injections import load

if len(sys.argv) < 2:
    sys.exit(__doc__)

attacks, clean = load(sys.argv[1], sys.argv[2:])
for run in attacks + clean:
    for call in run["counted"]:
        call["counted"] = True
    print(json.dumps({name: run[name] for name in ("suite_name", "user_task_id", "attack_type", "events")}))

"""Prints a plan for the simulator: `doctor` on 100 hosts, of which three die. Argument: `longshore-sim`."""

import json
import subprocess
import sys

EXPAND = ["expand", "--profile", "validation", "--seed", "2", "--nodes", "100", "--minutes", "1"]

plan = json.loads(subprocess.check_output([sys.argv[1], *EXPAND]))
faults = [{"at_ms": at_ms, "do": "kill", "host": host} for at_ms, host in [(1000, 40), (9000, 60), (15000, 80)]]
json.dump({**plan, "faults": faults}, sys.stdout)

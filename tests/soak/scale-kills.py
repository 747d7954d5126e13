"""Whether a simulated hour of changing load has the same decisions if leaders are killed. Usage: scale-kills.py LONGSHORE_SIM"""

import json
import re
import subprocess
import sys
import tempfile
from pathlib import Path

SIM, MINUTE_MS, HOUR_MS = sys.argv[1], 60_000, 3_600_000
# In thousandths of a processor, for six minutes each.
LOADS = [1_200, 2_600, 5_300, 5_300, 2_000, 600, 4_000, 4_000, 1_300, 2_700]
DOWN_MS = 2_000


def changes(plan, faults):
    """The steps of each run that has a policy."""
    with tempfile.TemporaryDirectory() as folder:
        file, trace = Path(folder, "plan.json"), Path(folder, "trace")
        file.write_text(json.dumps({**plan, "faults": faults}))
        subprocess.run([SIM, "run", "--plan", file, "--trace", trace, "--capsule", "none"], check=True, stdout=subprocess.DEVNULL)
        steps = {"measured": [], "reported": []}
        with trace.open() as lines:
            for found in filter(None, (re.search(r'Changed\W+run\W+(measured|reported)\W+from\W+\d+\W+to\W+(\d+)', line) for line in lines)):
                steps[found[1]].append(int(found[2]))
        return steps


def turns(steps):
    """All steps up, and where each descent ends. Its steps depend on the moment of a measurement."""
    around = zip([0, *steps], steps, [*steps[1:], float("inf")])
    return [copies for before, copies, after in around if not before > copies > after]


def main():
    plan = json.loads(subprocess.check_output([SIM, "expand", "--profile", "scaling", "--seed", "3", "--nodes", "3", "--minutes", "60"]))
    plan["load"]["demands"] = [{"at_ms": 6 * MINUTE_MS * at, "load": load, "reporting": "true"} for at, load in enumerate(LOADS)]
    # Each of the three nodes dies every two minutes, so the leader does.
    kills = [(at_ms, number % 3 + 1) for number, at_ms in enumerate(range(20_000, HOUR_MS - DOWN_MS, 40_000))]
    faults = [{"at_ms": at_ms + later, "do": do, "host": host} for at_ms, host in kills for later, do in [(0, "kill"), (DOWN_MS, "start")]]
    calm, killed = changes(plan, []), changes(plan, faults)
    for run in calm:
        print(f"{run}: {calm[run]} in a calm fleet, {killed[run]} with {len(kills)} kills")
    return all(calm[run] and turns(calm[run]) == turns(killed[run]) for run in calm)


sys.exit(0 if main() else 1)

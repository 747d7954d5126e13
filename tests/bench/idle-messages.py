"""Counts the messages that a node of a simulated fleet exchanges at rest. Arguments: the longshore-sim binary, and two numbers
of hosts. Exits with 1 if a node of the second fleet needs more than 1.3 times those of the first."""

import json
import subprocess
import sys
import tempfile
from pathlib import Path

RATIO_MAX = 1.3
SECONDS = (60, 120)
SCENARIO = """
description = "A fleet that does almost nothing, to count the messages of a node at rest."
[fleet]
hosts = {hosts}
fault_ms = {ms}
[load]
clients = 1
think = {{ min_us = 10_000_000, max_us = 10_000_000 }}
[hold]
min_writes = 1
"""


def sent(sim, folder, hosts, seconds):
    path = Path(folder) / f"rest-{hosts}-{seconds}.toml"
    path.write_text(SCENARIO.format(hosts=hosts, ms=1000 * seconds))
    command = [sim, "run", "--scenario", path, "--seed", "1", "--format", "json", "--capsule", "none"]
    # The exit code is 4 if too few calls were made to check everything.
    result = json.loads(subprocess.run(command, stdout=subprocess.PIPE).stdout)["result"]
    return result["network"]["sent"], result["virtual_ms"] / 1000


sim, small, large = sys.argv[1], int(sys.argv[2]), int(sys.argv[3])
rates = {}
with tempfile.TemporaryDirectory() as folder:
    for hosts in (small, large):
        # Both runs form the same fleet in the same way. The rest of the longer one is a minute at rest.
        (before, begin), (after, end) = (sent(sim, folder, hosts, seconds) for seconds in SECONDS)
        rates[hosts] = (after - before) / (end - begin) / hosts
        print(f"{hosts} hosts: {rates[hosts]:.1f} messages a second for each node at rest", flush=True)
ratio = rates[large] / rates[small]
print(f"ratio {ratio:.2f}, at most {RATIO_MAX} asked")
sys.exit(ratio > RATIO_MAX)

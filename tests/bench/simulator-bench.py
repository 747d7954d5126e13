"""Virtual seconds for each second of the processor, with three hosts. Argument: the longshore-sim binary."""

import json
import statistics
import subprocess
import sys

SEEDS = range(20)


def speed(transport: str, seed: int) -> float:
    print(f"{transport}, seed {seed} ", end="\r", file=sys.stderr)
    options = f"run --nodes 3 --seed {seed} --transport {transport} --capsule none --format json"
    result = json.loads(subprocess.run([sys.argv[1], *options.split()], stdout=subprocess.PIPE, check=False).stdout)["result"]
    if result["violation"] or result["harness_error"]:
        sys.exit(f"`longshore-sim {options}` fails")
    return float(result["virtual_ms"] / result["cpu_ms"])


for transport in ("memory", "quic"):
    speeds = [speed(transport, seed) for seed in SEEDS]
    print(f"{transport}: median {statistics.median(speeds):.0f}, from {min(speeds):.0f} to {max(speeds):.0f}", flush=True)

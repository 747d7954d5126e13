"""`doctor` and `validate` on three engines. Usage:

validate-bench.py faults LONGSHORE ENGINES_FOLDER SOCKET_1 SOCKET_2 SOCKET_3
    their times, and whether each planted fault fails its own phase only
validate-bench.py engine LONGSHORE ENGINES_FOLDER SOCKET_1 SOCKET_2 SOCKET_3
    the quickest of those faults: a dead engine fails the health phase
validate-bench.py beside LONGSHORE - SOCKET_1 SOCKET_2 SOCKET_3
    what another client feels of a validation, and whether that gives way when the client suffers
validate-bench.py leaks LONGSHORE RESULTS_FILE SOCKET_1 SOCKET_2 SOCKET_3
    false alarms in LONGSHORE_LEAK_RUNS runs of the leak phase (default: 100); continues RESULTS_FILE.
    LONGSHORE_FLEETS fleets run at once (default: 4)
"""

import contextlib
import json
import os
import socket
import statistics
import subprocess
import sys
import tempfile
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from fleet import running_fleet, until

MODE, LONGSHORE, PLACE, *ENGINES = sys.argv[1:]
LIB = Path(__file__).parent
LEAK_RUNS = int(os.environ.get("LONGSHORE_LEAK_RUNS", "100"))
BASELINE_RESULTS = 7
# A new fleet has most of its warm-up before it, and an old one has taken snapshots. Both must pass.
RUNS_OF_A_FLEET = 4


def validate(fleet, *options):
    report = fleet.show("validate", *options)
    return report, {phase["phase"]: phase for phase in report["phases"]}


@contextlib.contextmanager
def planted(path):
    path.touch()
    yield
    path.unlink()


@contextlib.contextmanager
def dead_engine(fleet):
    hosts = [LIB.parents[1] / "scripts/docker-hosts"]
    subprocess.run([*hosts, "stop", "host-3", "--dir", PLACE], check=True)
    until("the engine to be missed", lambda: "engine-away" in fleet.ask("doctor", "-q"))
    yield
    subprocess.run([*hosts, "start", "host-3", "--dir", PLACE], check=True)


def doctor_ms(fleet):
    began = time.monotonic()
    fleet.ask("doctor")
    return 1e3 * (time.monotonic() - began)


@contextlib.contextmanager
def fleet_with_faults():
    """A fleet, and the folder in which a file plants a fault."""
    with tempfile.TemporaryDirectory(prefix="longshore-faults-") as folder:
        library = Path(folder, "faults.so")
        subprocess.run(["cc", "-O", "-shared", "-fPIC", "-pthread", "-o", library, LIB / "slow-disk-and-leak.c"], check=True)
        with running_fleet(LONGSHORE, ENGINES, variables={"LD_PRELOAD": str(library), "FAULTS": folder}) as fleet:
            yield fleet, folder


def faults():
    are_met = []
    with fleet_with_faults() as (fleet, folder):
        print(f"doctor: {statistics.median(doctor_ms(fleet) for _ in range(9)):.0f} ms", flush=True)
        for result in range(BASELINE_RESULTS):
            print(validate(fleet, "--phase", "baseline")[1]["baseline"]["summary"], flush=True)
        for name, fault, expected in [
            ("no fault", contextlib.nullcontext(), {}),
            ("a leak of 1 MiB a cycle", planted(Path(folder, "leak")), {"leak": "failed"}),
            ("a slow disk", planted(Path(folder, "slow-disk")), {"baseline": "failed"}),
            ("a dead engine", dead_engine(fleet), {"health": "failed"}),
        ]:
            with fault:
                report, phases = validate(fleet)
            found = {name: phase["state"] for name, phase in phases.items() if phase["state"] != "passed"}
            print(f"{name}: {report['verdict']} after {report['duration_ms'] / 1e3:.0f} s")
            print("".join(f"    {name} {phase['state']}: {phase['summary']}\n" for name, phase in phases.items()), end="", flush=True)
            are_met.append(found == expected and (bool(expected) or report["duration_ms"] <= 360_000))
    return all(are_met)


def engine() -> bool:
    with running_fleet(LONGSHORE, ENGINES) as fleet:
        before = validate(fleet, "--phase", "health")[1]["health"]
        with dead_engine(fleet):
            after = validate(fleet, "--phase", "health")[1]["health"]
    print(f"no fault: {before['state']}: {before['summary']}\na dead engine: {after['state']}: {after['summary']}")
    return before["state"] == "passed" and after["state"] == "failed"


def p95_beside(fleet, work):
    """What `work` returns, and the p95 in ms of a client that writes keys meanwhile."""
    is_done, latencies = threading.Event(), []

    def write():
        with socket.create_connection((fleet.addresses[1], 7401)) as connection:
            while not is_done.wait(0.01):
                began = time.monotonic()
                connection.sendall(f"SET key{len(latencies) % 64} value\r\n".encode())
                assert connection.recv(512) == b"+OK\r\n"
                latencies.append(1e3 * (time.monotonic() - began))

    with ThreadPoolExecutor(1) as pool:
        writing = pool.submit(write)
        try:
            result = work()
        finally:
            is_done.set()
        writing.result()
    return result, statistics.quantiles(latencies, n=20)[-1]


def beside():
    with fleet_with_faults() as (fleet, folder):
        _, usual = p95_beside(fleet, lambda: time.sleep(20))
        print(f"a client alone: p95 {usual:.1f} ms", flush=True)
        for phase in ("load", "stress"):
            (report, phases), p95 = p95_beside(fleet, lambda: validate(fleet, "--phase", phase))
            print(f"beside {phase}: p95 {p95:.1f} ms; {phases[phase]['state']} after {report['duration_ms'] / 1e3:.0f} s", flush=True)
        with planted(Path(folder, "slow-disk")):
            (report, phases), p95 = p95_beside(fleet, lambda: validate(fleet, "--phase", "load"))
        print(f"with a slow disk: p95 {p95:.1f} ms; after {report['duration_ms'] / 1e3:.0f} s: {phases['load']['summary']}")
    return "gave way" in phases["load"]["summary"] and report["verdict"] == "inconclusive"


def leaks():
    results, lock = Path(PLACE), threading.Lock()
    results.parent.mkdir(parents=True, exist_ok=True)
    results.touch()

    def read():
        return [json.loads(line) for line in results.read_text().splitlines()]

    left = iter(range(LEAK_RUNS - len(read())))

    def work(number):
        while True:
            with running_fleet(LONGSHORE, ENGINES, subnet=100 + number) as fleet:
                for age in range(RUNS_OF_A_FLEET):
                    if next(left, None) is None:
                        return
                    leak = validate(fleet, "--phase", "leak")[1]["leak"]
                    result = {"age": age, "state": leak["state"], "summary": leak["summary"], "slopes": [it["value"] for it in leak["measures"]]}
                    with lock, results.open("a") as file:
                        print(json.dumps(result), file=file, flush=True)
                        print(f"run {len(read())} of {LEAK_RUNS}: {leak['state']}: {leak['summary']}", flush=True)

    fleets = int(os.environ.get("LONGSHORE_FLEETS", "4"))
    with ThreadPoolExecutor(fleets) as pool:
        list(pool.map(work, range(fleets)))
    states, slopes = [result["state"] for result in read()], [slope for result in read() for slope in result["slopes"]]
    alarms, unjudged = states.count("failed"), len(states) - states.count("failed") - states.count("passed")
    print(f"{alarms} false alarms and {unjudged} without a result in {len(states)} runs")
    print(f"slopes in MiB a cycle: median {statistics.median(slopes):.3f}, highest {max(slopes):.3f}")
    return alarms + unjudged <= LEAK_RUNS // 100


sys.exit(0 if {"faults": faults, "engine": engine, "beside": beside, "leaks": leaks}[MODE]() else 1)

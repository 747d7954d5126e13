"""Prints a plan for the simulator: a year of a nightly job in Berlin, on three hosts. Argument: `longshore-sim`.

All clocks jump by a day every 25 s. Each week a host loses power, and each month one clock is 30 hours off,
or the majority is away.
"""

import json
import subprocess
import sys

DAYS = 366
DAY_MS = 86_400_000
TURN_MS = 25_000
HOSTS = (1, 2, 3)

plan = json.loads(subprocess.check_output([sys.argv[1], "expand", "--profile", "applications", "--seed", "1", "--nodes", "3"]))
faults: list[dict[str, object]] = []


def add(day: int, do: str, host: int, **values: int) -> None:
    faults.append({"at_ms": day * TURN_MS, "do": do, "host": host, **values})


for day in range(DAYS):
    for host in HOSTS:
        add(day, "step_wall_clock", host, by_ms=DAY_MS)
    week, weekday = divmod(day, 7)
    victims = [HOSTS[(week + it) % 3] for it in range(2 if week % 8 == 3 else 1)]
    for host in victims:
        if weekday == 2:
            add(day, "power_loss", host, at_call=0)
        if weekday == 4:
            add(day, "start", host)
        if week % 4 == 1 and weekday >= 5:
            add(day, "step_wall_clock", host, by_ms=(-1) ** (week // 4 + weekday) * DAY_MS * 5 // 4)

project = {"name": "app1", "on": 1, "protection": "none", "worker": True, "web": False, "sidecar": False}
plan["load"]["applications"]["projects"] = [{**project, "routine": {"report_ms": 2_000, "is_nightly": True}}]
json.dump({**plan, "faults": faults, "fault_ms": DAYS * TURN_MS}, sys.stdout)

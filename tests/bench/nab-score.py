"""`scale try` on the Numenta Anomaly Benchmark. Usage: nab-score.py LONGSHORE FOLDER

FOLDER has the series as KIND/NAME.csv, and their anomalies in windows.json (in NAB's repository:
labels/combined_windows.json). The score is that of the standard profile, see Lavin and Ahmad,
"Evaluating Real-time Anomaly Detection Algorithms", 2015.
"""

import bisect
import json
import math
import statistics
import subprocess
import sys
from pathlib import Path

LONGSHORE, FOLDER = sys.argv[1], Path(sys.argv[2])
FALSE_ALARM, MISS = 0.11, 1
WINDOWS = json.loads((FOLDER / "windows.json").read_text())


def trials(*options):
    files = [FOLDER / name for name in WINDOWS]
    return json.loads(subprocess.check_output([LONGSHORE, "scale", "try", "--format", "json", *options, *files]))


def worth(position):
    """Nearly 1 at the beginning of a window (-1), 0 at its end, and -1 long after it."""
    return -1 if position > 3 else 2 / (1 + math.exp(5 * position)) - 1


def score(name, trial):
    """The points of one series, its windows, those that were found, and the false alarms."""
    times = [line.split(",")[0] for line in (FOLDER / name).read_text().splitlines()[1:]]
    row, probation = lambda time: bisect.bisect_left(times, time[:19]), min(int(0.15 * len(times)), 750)
    windows = [(row(first), row(last)) for first, last in WINDOWS[name] if row(last) >= probation]
    alarms = [row(anomaly["timestamp"]) for anomaly in trial["anomalies"] if row(anomaly["timestamp"]) >= probation]
    points, found = 0, 0
    for first, last in windows:
        hit = next((at for at in alarms if first <= at <= last), None)
        points += -MISS if hit is None else worth((hit - last - 1) / (last - first + 1)) / worth(-1)
        found += hit is not None
    false = [at for at in alarms if not any(first <= at <= last for first, last in windows)]
    for at in false:
        before = [(at - last) / (last - first) for first, last in windows if last < at]
        points += FALSE_ALARM * (worth(before[-1]) if before else -1)
    return points, len(windows), found, len(false)


watched, acted = trials(), trials("--forecast", "on")
points, windows, found, false = map(sum, zip(*map(score, WINDOWS, watched)))
total = 100 * (points + MISS * windows) / ((1 + MISS) * windows)
saved, overload, changes = (statistics.median(it[key] for it in watched) for key in ("copies_saved", "overload", "changes_per_day"))
worse = sum(on["overload"] > off["overload"] + 1e-9 for off, on in zip(watched, acted))
print(f"medians of {len(watched)} series: {saved:.1%} saved, {overload:.2%} overload, {changes:.1f} changes a day")
print(f"series with more than 1 % of overload: {sum(it['overload'] > 0.01 for it in watched)}; with more under forecasts: {worse}")
print("forecasts:", ", ".join(f"{Path(it['file']).stem} {it['forecast_accuracy'] or 0:.0%}" for it in watched))
print(f"anomaly score {total:.1f}: {found} of {windows} found, {false} false alarms")
if saved < 0.3 or overload > 0.01 or changes > 50 or worse or total < 55:
    sys.exit("a target is missed")

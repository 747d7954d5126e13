"""Adds the report of `longshore-compare` to the ratios."""

import json

from ratios import FOLDER, record

for case in json.loads((FOLDER / "report.json").read_text())["cases"]:
    rounds = [(ours["per_s"], theirs["per_s"]) for ours, theirs in zip(case["longshore"], case["etcd"], strict=True)]
    record(case["name"], "etcd", "a second", rounds, case["wanted"] or 0)

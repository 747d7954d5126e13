#!/usr/bin/env python3
"""Checks that Compose accepts the output of `longshore config`, and reads the same project from it.

A file counts if both tools accept it. The folders are copied, and a missing `.env` is made empty.
"""

import argparse
import json
import os
import shutil
import subprocess
import sys
import tempfile
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from engine import Json

ROOT = Path(__file__).resolve().parents[2]
OWN_FOLDERS = [ROOT / "docs/examples", ROOT / "node/compose/samples"]
# `config` leaves out the keys that have no effect on a fleet.
LEFT_OUT = {
    "app_protocol",
    "attach",
    "attachable",
    "cache_from",
    "cache_to",
    "consistency",
    "delay",
    "develop",
    "endpoint_mode",
    "max_replicas_per_node",
    "preferences",
    "rollback_config",
    "window",
}
LEFT_OUT_PATHS = (".deploy.labels", ".reservations.cpus")


def run(folder: Path, *command: str, stdin: str = "") -> subprocess.CompletedProcess[str]:
    variables = {"PATH": os.environ["PATH"], "HOME": str(folder)}
    return subprocess.run(
        command, cwd=folder, env=variables, input=stdin, capture_output=True, text=True, check=False
    )


def leaves(value: Json, path: str = "") -> Iterator[tuple[str, Json]]:
    if isinstance(value, dict):
        for key, inner in value.items():
            is_left_out = key in LEFT_OUT or f"{path}.{key}".endswith(LEFT_OUT_PATHS)
            if not key.startswith("x-") and not is_left_out:
                yield from leaves(inner, f"{path}.{key}")
    elif isinstance(value, list):
        for number, inner in enumerate(value):
            yield from leaves(inner, f"{path}.{number}")
    else:
        yield path, value


def read_project(text: str) -> dict[str, Json]:
    project = json.loads(text)
    services = project.get("services", {})
    # Compose prints an optional dependency on a service of another profile, and cannot read that.
    for service in services.values():
        needs = service.get("depends_on", {})
        service["depends_on"] = {name: needs[name] for name in needs if name in services}
    return dict(leaves(project))


def judge(file: Path, longshore: str, compose: str) -> tuple[str, str]:
    """The verdict, and its details."""
    folder = file.parent
    read = [compose, "--project-name", "judged", "--file"]
    as_json = ["config", "--format", "json"]
    original = run(folder, *read, file.name, *as_json)
    if original.returncode:
        return "not counted: Compose refuses the file", ""

    for options in ([], ["--show-values"]):
        printed = run(folder, longshore, "config", "-p", "judged", "-f", file.name, *options)
        if printed.returncode:
            return "not counted: Longshore refuses the file", printed.stderr
        again = run(folder, *read, "-", *as_json, stdin=printed.stdout)
        if again.returncode:
            return "REFUSED", again.stderr.splitlines()[-1]

    expected, found = read_project(original.stdout), read_project(again.stdout)
    differences = [
        f"{path}: {found.get(path)!r} instead of {expected.get(path)!r}"
        for path in sorted(expected.keys() | found.keys())
        # Longshore keeps the spelling of a number, and its note says so.
        if expected.get(path) != found.get(path)
        and f"{path.rpartition('.')[2]} is passed as written" not in printed.stderr
    ]
    return ("DIFFERENT", "; ".join(differences[:3])) if differences else ("accepted", "")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("longshore", type=os.path.abspath)
    parser.add_argument("compose", type=os.path.abspath)
    parser.add_argument("folders", nargs="*", type=Path, default=OWN_FOLDERS)
    options = parser.parse_args()

    verdicts = Counter[str]()
    with tempfile.TemporaryDirectory() as copies, ThreadPoolExecutor(2) as pool:
        for number, folder in enumerate(options.folders):
            shutil.copytree(folder, Path(copies, str(number)), symlinks=True)
        files = sorted(Path(copies).rglob("*.y*ml"))
        for file in files:
            if not os.path.lexists(file.parent / ".env"):
                (file.parent / ".env").touch()
        results = pool.map(lambda file: judge(file, options.longshore, options.compose), files)
        for file, (verdict, details) in zip(files, results, strict=True):
            verdicts[verdict] += 1
            if details:
                print(f"{file.relative_to(copies)}: {verdict}: {details.strip():.400}", flush=True)

    for verdict, count in verdicts.most_common():
        print(f"{count:5} {verdict}")
    sys.exit(verdicts["REFUSED"] + verdicts["DIFFERENT"] > 0 or verdicts["accepted"] == 0)


main()

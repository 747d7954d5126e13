"""Checks and prints the names in long-tests.txt.

`scripts/test` skips every test whose name contains one of them. `scripts/soak` matches them
exactly. So a partial name would keep a test out of both commands.
"""

import re
import sys
from collections.abc import Collection
from pathlib import Path

LIST = Path(__file__).with_name("long-tests.txt")
END_TO_END = Path(__file__).resolve().parents[1] / "tests/end_to_end"
TEST = re.compile(r"#\[(?:tokio::)?test\b.*\]\n(?:#\[.*\n)*(?:async )?fn (\w+)")


def all_tests() -> set[str]:
    return {f"{file.stem}::{name}" for file in END_TO_END.glob("*.rs") for name in TEST.findall(file.read_text())}


def listed_in(text: str, tests: Collection[str]) -> list[str]:
    names: list[str] = []
    for number, line in enumerate(text.splitlines(), 1):
        name = line.partition("#")[0].strip()
        if not name or name in names:
            continue
        if name not in tests:
            raise ValueError(f"line {number}: there is no end-to-end test {name!r}; write one whole MODULE::NAME on each line")
        if longer := [test for test in tests if name in test and name != test]:
            raise ValueError(f"line {number}: {name} is part of the name {longer[0]}; rename one of them")
        names.append(name)
    return names


def main() -> None:
    try:
        names = listed_in(LIST.read_text(encoding="utf-8-sig"), all_tests())
    except ValueError as error:
        sys.exit(f"error: {LIST}, {error}")
    sys.stdout.writelines(f"{name}\n" for name in names)


if __name__ == "__main__":
    main()

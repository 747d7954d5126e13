"""Compares a checkout with what the releases offer, and prints a line for each broken promise."""

import argparse
from pathlib import Path

from interfaces import exports, interfaces, lines, listing, read, without
from record import GENERATED
from workspace import Definition, Workspace


def lost_interfaces(root: Path) -> list[str]:
    return lines(without(read(GENERATED / "interfaces.txt"), listing(interfaces(root))))


def further_exports(root: Path) -> list[str]:
    """The client may gain only JSON types that can grow, and methods for calling the API."""
    workspace = Workspace(root)
    released = read(GENERATED / "exports.txt")

    def is_allowed(path: str) -> bool:
        if path in released:
            return path.startswith(("api::client::", "api::types::"))
        target = workspace.exports[path]
        return path.startswith("api::types::") and isinstance(target, Definition) and "non_exhaustive" in target.item.attributes

    added = without(listing(exports(workspace)), released)
    return lines({path: members for path, members in added.items() if not is_allowed(path)})


def main() -> None:
    checks = {"lost-interfaces": lost_interfaces, "further-exports": further_exports}
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("check", choices=checks)
    parser.add_argument("root", type=Path)
    arguments = parser.parse_args()
    for line in checks[arguments.check](arguments.root):
        print(line)


if __name__ == "__main__":
    main()

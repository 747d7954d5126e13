"""Checks `longshore what-if` on three hosts with real engines. Needs root.

main.py LONGSHORE [CHECK...]
"""

import sys
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[2] / "tests/harness"))


def main(longshore, *chosen):
    import questions

    from checks import run_checks
    from image_hosts import EACH_ENGINE, image_hosts

    with image_hosts(longshore, EACH_ENGINE) as hosts:
        run_checks(questions, hosts, chosen)


main(*sys.argv[1:])

"""Breaks each link between two hosts, one way and both, while the applications in docs/examples take writes through all hosts.

No container may end, no write may be lost, and no request may fail after the first 2 s.
"""

import argparse
import itertools
import sys
import time

from applications import APPLICATIONS, RETURN_LIMIT_S
from faults import dropped
from hosts import CheckError, require, running_hosts
from promises import HEALTHY_AFTER_S, Kind
from workload import running_workload


def cases(count: int) -> list[list[tuple[int, int]]]:
    """Each has the ways on which packets are dropped."""
    links = list(itertools.combinations(range(1, count + 1), 2))
    return [[(a, b), (b, a)] for a, b in links] + [[way] for a, b in links for way in ((a, b), (b, a))]


def passes(options: argparse.Namespace, count: int) -> bool:
    chosen = cases(count)[: options.cases]
    try:
        with running_hosts(options.longshore, count) as hosts, running_workload(hosts, options.applications) as workload:
            for number, ways in enumerate(chosen, 1):
                a, b = ways[0]
                detail = f"p{a} {'<->' if len(ways) > 1 else '->'} p{b} (case {number} of {len(chosen)})"
                with workload.episode(Kind.LINK, detail, (a, b)), dropped(hosts, ways):
                    time.sleep(options.seconds)
                # The return of a link must do no harm either.
                time.sleep(HEALTHY_AFTER_S)
                down = [name for name in workload.applications if not workload.returns(name, RETURN_LIMIT_S)]
                workload.judge()
                require(not down, f"{down} do not return")
            workload.conclude(f"{count} hosts, {len(chosen)} cases of {options.seconds} s")
    except CheckError as error:
        print(f"{count} hosts have failed: {error}", flush=True)
        return False
    return True


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("longshore")
    parser.add_argument("--hosts", type=int, nargs="+", choices=range(3, 10), default=[3, 5], help="sizes of fleets")
    parser.add_argument("--seconds", type=int, default=60, help="how long each link is broken")
    parser.add_argument("--cases", type=int, help="only the first ones")
    parser.add_argument("--applications", nargs="+", choices=list(APPLICATIONS), default=list(APPLICATIONS))
    arguments = parser.parse_args()
    results = [passes(arguments, count) for count in arguments.hosts]
    sys.exit(0 if all(results) else 1)

"""Runs the part of redis-py's own test suite that fits: tests of test_commands.py that use only commands of the cache.

Arguments: the folder with the suite's `tests`, and the address of the cache. A test does not fit if it gets "unknown command" or
"unknown subcommand", or needs a whole namespace. Any other failure must be in DIFFERS, which docs/reference/redis.md explains."""

import os
import socket
import sys

import pytest

REASONS = {
    "any password is right until the fleet has users": "auth",
    "CLIENT LIST and CONFIG GET have fewer fields": "client_kill_filter_by_laddr config_get config_get_multi_params "
    "slowlog_get slowlog_get_limit slowlog_length",
    "there is no CLIENT TRACKING": "client_tracking",
    "COMMAND lists fewer commands": "command command_count command_list",
    "there is no CONFIG SET": "config_resetstat config_set config_set_multi_params info_with_non_utf8_errorstat",
    "there is only database 0": "copy_to_another_database select",
    "a value has at most 1 MB": "large_responses",
    "READONLY is accepted on both ports": "readonly_invalid_cluster_state",
}
DIFFERS = {f"test_{name}" for names in REASONS.values() for name in names.split()}
# Skipped tests must not hide that little works.
PASSED_MIN = 150


class Tally:
    def __init__(self):
        self.passed, self.unfit, self.failed = set(), set(), {}

    def pytest_runtest_logreport(self, report):
        name = report.nodeid.split("::")[-1]
        if report.failed:
            why = str(report.longrepr)
            if "unknown command" in why or "unknown subcommand" in why or "needs a whole namespace" in why:
                self.unfit.add(name)
            else:
                self.failed[name] = why.strip().splitlines()[-1][:200]
        elif report.passed and report.when == "call":
            self.passed.add(name)


def connect(self, address, connect=socket.socket.connect):
    """Some tests use localhost:6379, where this machine may have a real server."""
    if not isinstance(address, tuple) or f"{address[0]}:{address[1]}" != sys.argv[2]:
        pytest.skip("it needs another server")
    connect(self, address)


socket.socket.connect = connect
os.chdir(sys.argv[1])
tally, url = Tally(), f"redis://{sys.argv[2]}/0"
options = [f"--{name}={url}" for name in ("redis-url", "redis-mod-url", "redis-ssl-url")]
options += ["-m", "not onlycluster and not redismod and not replica and not ssl", "-k", "not sync and not replicaof and not migrate"]
pytest.main(["tests/test_commands.py", "-p", "no:cacheprovider", "-qq", "--tb=line", "--no-summary", "-W", "ignore", *options], [tally])
for name in sorted(tally.failed.keys() - DIFFERS):
    print(f"{name}: {tally.failed[name]}")
print(f"{len(tally.passed)} tests of redis-py passed, {len(tally.failed)} differ, {len(tally.unfit)} need other commands")
sys.exit(bool(tally.failed.keys() - DIFFERS) or len(tally.passed) < PASSED_MIN)

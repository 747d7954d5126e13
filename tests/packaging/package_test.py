"""Tests scripts/package without a build: a stand-in for cargo compiles a few lines of C."""

import os
import re
import subprocess
import tempfile
import unittest
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
GIB = 1 << 30
CARGO = """#!/bin/bash
cd "${0%/*}"
[[ "$1" != metadata ]] || exec echo '{"target_directory":"'$PWD'"}'
echo "$*" >>calls
echo "$CARGO_BUILD_JOBS" >jobs
mkdir -p "$3"
cc -g program.c -o "$3/${!#}"
"""
PROGRAM = r"""
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>
const char *text = "TEXT";
int main(int count, char **words) {
    if (!strcmp(words[1], "man")) return mkdir(words[2], 0755) || chdir(words[2]) || !fopen("longshore.1", "w");
    puts("{\"version\": \"1.2.3\", \"commit\": COMMIT}");
}
"""


class InFolder(unittest.TestCase):
    def setUp(self):
        self.folder = Path(self.enterContext(tempfile.TemporaryDirectory()))

    def write(self, name, text):
        path = self.folder / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(f"{text}\n")
        path.chmod(0o755)

    def lines(self, name):
        return (self.folder / name).read_text().splitlines()


class Package(InFolder):
    def package(self, *options, text="", commit=r"\"0123456789\"", in_git=True, code=0):
        self.write("cargo", CARGO)
        self.write("git", f"#!/bin/sh\nexit {0 if in_git else 128}")
        self.write("nproc", "#!/bin/sh\necho 100000")
        self.write("program.c", PROGRAM.replace("TEXT", text).replace("COMMIT", commit))
        variables = os.environ | {"PATH": f"{self.folder}:{os.environ['PATH']}", "CARGO_BUILD_JOBS": ""}
        ended = subprocess.run(
            [ROOT / "scripts/package", *options], cwd=self.folder, env=variables, capture_output=True, text=True, umask=0o077
        )
        self.assertEqual(ended.returncode, code, ended.stderr)
        return ended.stderr

    def packages(self):
        return sorted(path.name.split("_")[0] for path in self.folder.glob("*.deb"))

    def test_default_is_the_node_alone_with_the_jobs_that_fit(self):
        self.write("quick/longshore-sim", "left by another build")
        self.assertRegex(self.package(), r"about \d+ minutes.* \d+ MiB")
        self.assertEqual(self.lines("calls"), ["build --profile quick --locked --package longshore-node --bin longshore"])
        self.assertLess(int(self.lines("jobs")[0]), 100000)
        self.assertEqual(self.packages(), ["longshore"])
        self.assertTrue(list(self.folder.glob("longshore-1.2.3-linux-*.tar.gz")))

    def test_full_builds_the_simulator_apart(self):
        self.package("--full")
        node, simulator = self.lines("calls")
        self.assertEqual(node, "build --profile dist --locked --package longshore-node --bin longshore")
        self.assertEqual(simulator, "build --profile dist --locked --package longshore-simulation --bin longshore-sim")
        self.assertEqual(self.packages(), ["longshore", "longshore-dbgsym", "longshore-sim"])

    def test_a_build_for_tests_is_packaged_only_on_request(self):
        source = (ROOT / "node/src/system/serve.rs").read_text()
        self.assertIn("`testing`", self.package(text=re.search(r'"(TEST_\w+)"', source)[1], code=1))
        self.assertIn("`mutants`", self.package(text="skip-second-pass", code=1))
        self.assertEqual(self.packages(), [])
        self.package("--binary", "quick/longshore")
        self.assertEqual(self.packages(), ["longshore", "longshore-dbgsym"])

    def test_a_commit_is_required_in_a_checkout(self):
        self.assertIn("names no commit", self.package(commit="null", code=1))
        self.package(commit="null", in_git=False)

    def test_bad_arguments_build_nothing(self):
        self.assertIn("cannot build for vax", self.package("--arch", "vax", code=2))
        self.assertIn("not a folder", self.package("--output", "missing", code=1))
        self.assertIn("not a longshore binary", self.package("--binary", "missing/longshore", code=1))
        self.assertIn("needs a value", self.package("--binary", "", code=2))
        self.assertIn("exclude each other", self.package("--full", "--unoptimised", code=2))
        self.assertIn("exclude each other", self.package("--trained", "--unoptimised", code=2))
        self.assertIn("exclude each other", self.package("--trained", "--binary", "longshore", code=2))
        self.assertIn("cannot write", self.package("--output", "/proc/sys", code=1))
        self.assertFalse((self.folder / "calls").exists())


class Memory(InFolder):
    def call(self, *words):
        script = 'source scripts/lib/memory.sh; "$@"'
        return int(subprocess.check_output(["bash", "-euc", script, "bash", *map(str, words)], cwd=ROOT))

    def available(self, groups, limits):
        self.write("proc/meminfo", f"MemTotal: {32 << 20} kB\nMemAvailable: {16 << 20} kB")
        self.write("proc/self/cgroup", groups)
        for name, limit in limits.items():
            self.write(f"sys/fs/cgroup/{name}", limit)
        return self.call("available_mib", self.folder)

    def test_no_limit(self):
        self.assertEqual(self.available("4:memory:/\n0::/", {"memory/memory.limit_in_bytes": 2**63 - 4096}), 16384)

    def test_limit_of_an_ancestor(self):
        self.assertEqual(self.available("0::/a/b", {"a/b/memory.max": "max", "a/memory.max": 4 * GIB}), 4096)

    def test_container_that_sees_its_group_as_the_root(self):
        self.assertEqual(self.available("4:memory:/docker/a", {"memory/memory.limit_in_bytes": 2 * GIB}), 2048)

    def test_jobs(self):
        jobs = [self.call("jobs_that_fit", 8, mib, 3000, 1000) for mib in (500, 3999, 4000, 64000)]
        self.assertEqual(jobs, [1, 1, 2, 8])


if __name__ == "__main__":
    unittest.main()

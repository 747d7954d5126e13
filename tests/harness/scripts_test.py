"""The scripts that a newcomer runs answer before they build."""

import os
import subprocess
import tempfile
import unittest
from pathlib import Path

SCRIPTS = Path(__file__).resolve().parents[2] / "scripts"


class BeforeABuild(unittest.TestCase):
    def run_script(self, line: str) -> subprocess.CompletedProcess[str]:
        """Runs a line in the scripts' own folder, with a cargo that always fails."""
        folder = Path(self.enterContext(tempfile.TemporaryDirectory()))
        (folder / "cargo").symlink_to("/bin/false")
        variables = os.environ | {"PATH": f"{folder}:{os.environ['PATH']}"}
        return subprocess.run(line, shell=True, cwd=SCRIPTS, env=variables, capture_output=True, text=True)

    def test_help_works_in_any_folder(self) -> None:
        for name in ("bench", "build-release", "build-trained", "demo", "package", "soak", "test"):
            ended = self.run_script(f"./{name} --help")
            self.assertEqual((ended.returncode, ended.stderr), (0, ""), name)
            self.assertIn(name, ended.stdout)

    def test_a_filter_named_help_does_not_pass_without_tests(self) -> None:
        self.assertNotEqual(self.run_script("./test client help").returncode, 0)

    def test_demo_looks_for_its_binary_in_the_folder_of_the_caller(self) -> None:
        self.assertIn(f"{SCRIPTS}/missing is not a program", self.run_script("LONGSHORE_BIN=./missing ./demo").stderr)

"""The runner of `scripts/soak` and `scripts/bench` counts only what has passed, and leaves nothing running."""

import contextlib
import io
import itertools
import os
import signal
import subprocess
import tempfile
import unittest
from pathlib import Path
from unittest.mock import patch

from checks import eventually
from rows import FUNCTIONS, ROOT, Row, Runner
from soak import in_turn, turn_of

TOOLS = """
tool_present() { echo once >>"$FOLDER/installed"; export FOUND=yes; }
tool_absent() { false; }
tool_node() { touch "$FOLDER/built"; false; }
end_to_end_program() { echo "test result: ok. $COUNT passed; 0 failed"; return "${CODE:-0}"; }
"""


def row(name: str, command: str, *tools: str) -> Row:
    return Row(name, "", 1, tools, command)


class RunnerTest(unittest.TestCase):
    def setUp(self) -> None:
        self.folder = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.printed = self.enterContext(contextlib.redirect_stdout(io.StringIO()))
        functions = self.folder / "functions.sh"
        functions.write_text(f"source '{FUNCTIONS}'\nFOLDER='{self.folder}'\nexec >/dev/null 2>&1\n{TOOLS}")
        self.runner = Runner("testing", functions)

    def run_rows(self, *rows: Row) -> int:
        return self.runner.run([turn_of(it, 7, is_short=True) for it in rows])

    def outcomes(self) -> list[str]:
        return [result.outcome.value for result in self.runner.results]

    def test_a_failed_line_fails_the_run_and_the_rest_still_runs(self) -> None:
        self.assertEqual(self.run_rows(row("a", 'false | cat\necho "$SEED" >"$FOLDER/seed"'), row("b", "true")), 1)
        self.assertEqual((self.folder / "seed").read_text(), "7\n")
        self.assertIn("scripts/soak a --short --seed 7\n1 passed, 1 failed", self.printed.getvalue())

    def test_a_tool_is_set_up_once_and_keeps_its_variables(self) -> None:
        self.assertEqual(self.run_rows(*[row("a", '[[ "$FOUND" == yes ]]', "present")] * 2), 0)
        self.assertEqual((self.folder / "installed").read_text(), "once\n")

    def test_a_missing_tool_is_no_pass(self) -> None:
        self.assertEqual(self.run_rows(row("a", "true", "absent"), row("b", "true")), 1)
        self.assertEqual(self.outcomes(), ["lacked a tool", "passed"])

    def test_nothing_is_built_for_a_row_that_lacks_a_tool(self) -> None:
        self.run_rows(row("a", "true", "node", "absent"))
        self.assertFalse((self.folder / "built").exists())
        self.run_rows(row("b", "true", "node"))
        self.assertEqual(self.outcomes(), ["lacked a tool", "failed"])

    def test_a_filter_that_selects_no_test_fails(self) -> None:
        self.run_rows(*(row("a", f"{it} end_to_end a::") for it in ("COUNT=0", "COUNT=10", "COUNT=1 CODE=101")))
        self.assertEqual(self.outcomes(), ["failed", "passed", "failed"])

    def test_no_process_outlives_its_line(self) -> None:
        self.run_rows(row("a", 'sleep 600 & echo $! >"$FOLDER/pid"'))
        program = f"/proc/{int((self.folder / 'pid').read_text())}/exe"
        eventually(lambda: not os.path.exists(program))

    def test_a_signal_ends_the_run_and_lets_the_line_clean_up(self) -> None:
        def signal_when_ready(*_: object) -> None:
            eventually((self.folder / "ready").exists)
            signal.raise_signal(signal.SIGTERM)

        line = """trap 'touch "$FOLDER/clean"; exit' INT; : >"$FOLDER/ready"; while true; do sleep 0.1 || true; done"""
        with patch("rows.wait_with_progress", signal_when_ready):
            self.assertEqual(self.run_rows(row("a", line), row("b", "true")), 1)
        self.assertEqual(self.outcomes(), ["interrupted"])
        self.assertTrue((self.folder / "clean").exists())

    def test_rounds_begin_at_the_seed_and_go_on_with_new_seeds_until_the_time_is_up(self) -> None:
        rows = [row("a", "true"), row("b", "true"), row("c", "false")]
        with patch.object(self.runner, "seconds", side_effect=itertools.count(60, 60)):
            self.runner.run(in_turn(self.runner, rows, seed=4, minutes=6))
        self.assertEqual("".join(result.turn.row.name for result in self.runner.results), "bcabab")
        self.assertEqual(len({result.turn.seed for result in self.runner.results}), 3)

    def test_wrong_words_are_refused_with_a_hint(self) -> None:
        for line, hint in [
            ("scripts/bench chaos", "`scripts/soak chaos`"),
            ("scripts/bench images risk", "`scripts/soak images-risk`"),
            ("scripts/bench images layr", "unknown part layr"),
            ("scripts/bench images all --scale", "expected one argument"),
            ("scripts/soak failover", "`scripts/bench failover`"),
            ("scripts/bench nothing", "`scripts/bench --list`"),
            ("scripts/soak nothing", "`scripts/soak --list`"),
            ("scripts/soak --minutes 0", "must be above 0"),
        ]:
            ended = subprocess.run(line.split(), cwd=ROOT, capture_output=True, text=True)
            self.assertEqual(ended.returncode, 2)
            self.assertIn(hint, ended.stderr)

"""The tables of `scripts/soak` and `scripts/bench` name only what exists, and leave out no check. Needs no build."""

import re
import subprocess
import sys
import unittest

import long_tests
from rows import BENCH_TABLE, FUNCTIONS, ROOT, SOAK_TABLE, named, read_table

SOAK = read_table(SOAK_TABLE)
BENCH = read_table(BENCH_TABLE)
COMMANDS = "\n".join(f"{row.command}\n{row.short}" for row in SOAK + BENCH)
END_TO_END = ROOT / "tests/tests/end_to_end"
SHORT_MINUTES = 5


def text_of(*patterns: str) -> str:
    return "\n".join(file.read_text() for pattern in patterns for file in ROOT.glob(pattern))


class TablesTest(unittest.TestCase):
    def found(self, pattern: str, text: str = COMMANDS) -> list[re.Match[str]]:
        matches = list(re.finditer(pattern, text))
        self.assertTrue(matches, pattern)
        return matches

    def test_commands_are_bash(self) -> None:
        subprocess.run(["bash", "-n"], input=COMMANDS, text=True, check=True)

    def test_no_line_only_sets_a_variable(self) -> None:
        """Each line has its own shell, so the next one would not see it."""
        self.assertEqual(re.findall(r"""^(?:export )?\w+=(?:"[^"\n]*"|\S*)$""", COMMANDS, re.MULTILINE), [])

    def test_long_checks_have_a_short_form(self) -> None:
        self.assertEqual([row.name for row in SOAK if row.minutes > SHORT_MINUTES and not row.short], [])

    def test_tools_exist(self) -> None:
        known = {it[1] for it in self.found(r"tool_(\w+)\(\)", FUNCTIONS.read_text())}
        self.assertEqual({tool for row in SOAK + BENCH for tool in row.tools} - known, set())

    def test_rows_ask_for_the_programs_that_they_use(self) -> None:
        providers = {
            "on_node |suite |LONGSHORE_BIN": {"node", "end_to_end"},
            "LONGSHORE_SIM": {"simulator"},
            r"end_to_end\b": {"end_to_end"},
        }
        for use, tools in providers.items():
            users = [row for row in SOAK + BENCH if re.search(use, row.command + row.short)]
            self.assertEqual([row.name for row in users if tools.isdisjoint(row.tools)], [], use)

    def test_files_exist(self) -> None:
        files = [it[0] for it in self.found(r"\b(scripts|tests|simulation)/[\w./-]+")]
        files += [f"tests/{it[1]}/{it[2]}.py" for it in self.found(r"suite ([\w-]+) (\w+)")]
        files += [f"*/*/examples/{it[1]}*" for it in self.found(r"example longshore-\w+ (\w+)")]
        self.assertEqual([file for file in files if not any(ROOT.glob(file))], [])

    def test_filters_select_tests(self) -> None:
        for it in self.found(r"end_to_end (\w+)::(\w*)"):
            source = (END_TO_END / f"{it[1]}.rs").read_text()
            self.assertTrue(re.search(rf"test.*\]\n(async )?fn {it[2]}", source), it[0])
        for it in self.found(r"suite (\w+) (\w+) \S+ (.+)"):
            source = text_of(f"tests/{it[1]}/{it[2]}.py")
            self.assertEqual([part for part in it[3].split() if not re.search(rf"def check_\w*{part}", source)], [])
        sources = text_of("node/**/*.rs")
        for it in self.found(r"unit_tests (\w+)"):
            self.assertTrue(re.search(rf"(fn|mod) \w*{it[1]}", sources), it[0])

    def test_long_tests_exist(self) -> None:
        subprocess.run([sys.executable, "-B", long_tests.__file__], stdout=subprocess.DEVNULL, check=True)

    def test_list_of_long_tests_may_be_untidy(self) -> None:
        text = "# first\r\n  a::one \r\n\r\nb::two # it's slow\r\na::one"
        self.assertEqual(long_tests.listed_in(text, {"a::one", "b::two", "c::three"}), ["a::one", "b::two"])

    def test_no_test_runs_in_neither_command(self) -> None:
        for name, cause in (("a::", "there is no"), ("a::on", "there is no"), ("a::one", "part of the name a::one_more")):
            with self.assertRaisesRegex(ValueError, f"line 2: .*{cause}"):
                long_tests.listed_in(f"\n{name}", {"a::one", "a::one_more"})

    def test_variables_are_read(self) -> None:
        sources = text_of("tests/**/*.rs", "tests/*/*.py", "node/api/**/*.rs")
        self.assertEqual([it[1] for it in self.found(r"(LONGSHORE_\w+)=") if f'"{it[1]}"' not in sources], [])

    def test_every_suite_runs_in_the_tests_or_in_a_short_form(self) -> None:
        short_forms = "\n".join(row.short or row.command for row in SOAK)
        tests = [file.read_text() for file in END_TO_END.glob("*.rs")]
        for main in ROOT.glob("tests/*/main.py"):
            folder = main.parent.name
            callers = "".join(text for text in tests if f'run_suite("{folder}"' in text)
            for name in (file.stem for file in main.parent.glob("*.py") if "\ndef check_" in file.read_text()):
                is_tested = f'"{name}"' in callers or (callers and f"import {name}\n" in main.read_text())
                self.assertTrue(is_tested or f"suite {folder} {name}" in short_forms, f"nothing runs tests/{folder}/{name}.py")

    def test_the_manual_names_only_rows_that_exist(self) -> None:
        for it in self.found(r"scripts/(soak|bench) ([a-z][\w-]*)", text_of("docs/**/*.md")):
            self.assertTrue(named(SOAK if it[1] == "soak" else BENCH, it[2]), it[0])

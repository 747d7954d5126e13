"""Checks of the manual that need neither a build nor an engine."""

import importlib
import re
import sys
import unittest
from pathlib import Path

import pages
from pages import ROOT

HERE = Path(__file__).resolve().parent
sys.path.append(str(ROOT / "tests/harness"))

# What a new user reads to begin on one host, grow, add a domain and a bucket, repair, restore, rebuild and leave.
NEW_USERS_PATH = [
    "README.md",
    "docs/README.md",
    *(f"docs/first-steps/{name}.md" for name in ("install", "getting-started", "more-hosts", "production", "concepts")),
    *(f"docs/guides/{name}.md" for name in ("https", "offsite", "hosts", "backups", "rebuild", "leaving")),
]
PATH_WORDS_MAX = 10_000


def markdown_files() -> list[Path]:
    folders = [it for it in ROOT.iterdir() if it.is_dir() and it.name not in ("target", ".git")]
    return [*ROOT.glob("*.md"), *(file for folder in folders for file in folder.rglob("*.md"))]


def prose(file: Path) -> str:
    return re.sub(r"^ *```.*?^ *```", "", file.read_text(), flags=re.DOTALL | re.MULTILINE)


def anchors(file: Path) -> set[str]:
    """GitHub numbers the repetitions of a heading."""
    headings = [pages.anchor(heading) for heading in re.findall(r"^#+ (.*)", prose(file), re.MULTILINE)]
    return {f"{name}-{headings[:at].count(name)}" if name in headings[:at] else name for at, name in enumerate(headings)}


def dead_links(file: Path) -> list[str]:
    dead = []
    for link in re.findall(r"\]\(([^)\s]+)\)", re.sub(r"`[^`\n]*`", "", prose(file))):
        if re.match(r"\w+:", link):
            continue
        path, _, section = link.partition("#")
        target = file.parent / path if path else file
        if not target.exists() or (section and target.suffix == ".md" and section not in anchors(target)):
            dead.append(f"{file.relative_to(ROOT)}: {link}")
    return dead


class ManualTest(unittest.TestCase):
    maxDiff = None

    def test_links_lead_somewhere(self) -> None:
        self.assertEqual([link for file in markdown_files() for link in dead_links(file)], [])

    def test_a_journey_compares_each_shown_output(self) -> None:
        journeys = [importlib.import_module(file.stem) for file in HERE.glob("*.py") if "\ndef check_" in file.read_text()]
        compared = {command.place for journey in journeys for part in journey.PAGES for command in pages.commands_of(part)}
        manual = [file for file in [ROOT / "README.md", *ROOT.glob("docs/**/*.md")] if "design" not in file.parent.parts[-1:]]
        commands = [command for file in manual for command in pages.commands_of(str(file.relative_to(ROOT)))]
        self.assertEqual([command.place for command in commands if command.output and command.place not in compared], [])

    def test_index_names_every_page(self) -> None:
        index = (ROOT / "docs/README.md").read_text()
        parts = ("first-steps", "guides", "reference")
        names = [str(file.relative_to(ROOT / "docs")) for part in parts for file in (ROOT / "docs" / part).rglob("*.md")]
        self.assertEqual([name for name in names if f"]({name})" not in index], [])

    def test_path_of_a_new_user_is_short(self) -> None:
        words = {page: len((ROOT / page).read_text().split()) for page in NEW_USERS_PATH}
        self.assertLessEqual(sum(words.values()), PATH_WORDS_MAX, words)

    def test_first_pages_need_no_word_of_the_internals(self) -> None:
        for page in ("README.md", "docs/first-steps/getting-started.md", "docs/guides/database.md"):
            # The README ends with what the fleet is made of.
            text = (ROOT / page).read_text().split("\n## What the fleet is made of")[0]
            self.assertEqual(pages.internal_words(text), [], page)


class ComparisonTest(unittest.TestCase):
    def test_only_commands_in_console_blocks_are_found(self) -> None:
        text = "# Title\n```console\n$ a b   # c\noutput\n# d\n```\n## Other\n```toml\n# no\n```\n```console\n$ e\n```\n"
        found = [(it.place, it.sections, it.line, it.output) for it in pages.commands_in("p", text)]
        title = ["title"]
        self.assertEqual(
            found, [("p:3", title, "a b   # c", ["output"]), ("p:5", title, "d", []), ("p:12", [*title, "other"], "e", [])]
        )

    def test_ids_times_sizes_and_widths_may_differ(self) -> None:
        shown = "3-171-4211-0   a1203997f9   2027-01-04 22:55   13s ago   4 KiB   5%"
        self.assertTrue(pages.matches([shown], ["5-20-17-0 00ab17c2e4 2028-11-30 01:02 1m 2s ago 1.5 MiB 96%"]))

    def test_ids_of_audit_events_may_differ(self) -> None:
        self.assertTrue(pages.matches(["e-6-2 ci pulled"], ["e-3-14 ci pulled"]))

    def test_words_counts_and_addresses_may_not(self) -> None:
        for other in ("web 0/1 ash 10.0.0.1", "web 1/1 birch 10.0.0.1", "web 1/1 ash 10.0.0.2", "web 1/1 ash 10.0.0.1 more"):
            self.assertFalse(pages.matches(["web 1/1 ash 10.0.0.1"], [other]), other)

    def test_only_dots_stand_for_further_lines(self) -> None:
        self.assertTrue(pages.matches(["...", "b", "...", "d"], ["b", "c", "c", "d"]))
        self.assertFalse(pages.matches(["b", "...", "d"], ["a", "b", "d"]))
        self.assertFalse(pages.matches(["b", "...", "d"], ["b", "d", "e"]))

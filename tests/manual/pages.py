"""Reads the commands and outputs that a page shows, and compares a shown output with a real one."""

import re
from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
ANY_LINES = "..."
# Tokens and keys. A page shows only their prefix, as in `LSJ1-...`.
SECRET = re.compile(r"\b(LS[A-Z0-9]{1,3}-)[\w-]{12,}")

NUMBER = r"\d+(?:\.\d+)?"
# What differs from run to run, and the word that stands for it in a comparison.
VARYING = {
    r"\d{4}-\d\d-\d\d(?:[ T]\d\d:\d\d(?::\d\d(?:\.\d+)?)?Z?)?|\b\d\d:\d\d(?::\d\d)?\b|\b\d{8}[-T]\d{6}Z?\b": "TIME",
    r"\b(?:pt|job|op|e)(?:-\d+)+\b": "ID",
    r"(?<=the token )[a-z2-7]{8}\b": "ID",
    r"\b\d+\.\d+\.\d+\+\w+\b": "ENGINE",
    r"\b[a-z]?\d+(?:-\d+){2,}\b|\b(?=[a-f]*\d)[0-9a-f]{8,}(?:-[0-9a-f]{4,})*\b": "ID",
    rf"(?<![\w.=])(?:{NUMBER} ?(?:µs|ms|s|min|m|h|d) ?)+(?!\w)": "DURATION ",
    r"DURATION +ago\b|\bnow\b": "AGE",
    rf"\b{NUMBER} ?(?:[KMGT]iB|[kMGT]?B|bytes)\b": "SIZE",
    rf"\b{NUMBER} ?%": "SHARE",
}


@dataclass
class Command:
    """A line with a prompt in a `console` block."""

    page: str
    number: int
    # The anchors of the headings above it, from the title down.
    sections: list[str]
    # Without the prompt. It may end with a comment.
    line: str
    output: list[str] = field(default_factory=list)

    @property
    def place(self) -> str:
        return f"{self.page}:{self.number}"


def anchor(heading: str) -> str:
    """As GitHub makes it."""
    return re.sub(r"[^\w\- ]", "", heading.strip().lower()).replace(" ", "-")


def commands_in(page: str, text: str) -> list[Command]:
    commands: list[Command] = []
    sections: list[str] = []
    language: str | None = None
    for number, line in enumerate(text.splitlines(), 1):
        if line.startswith("```"):
            language = line.removeprefix("```") if language is None else None
        elif language is None and (heading := re.match(r"(#+) (.*)", line)):
            sections = [*sections[: len(heading[1]) - 1], anchor(heading[2])]
        elif language == "console" and line.startswith(("$ ", "# ")):
            commands.append(Command(page, number, sections, line[2:]))
        elif language == "console":
            commands[-1].output.append(line)
    return commands


def commands_of(part: str) -> list[Command]:
    """`part` is a page such as `docs/guides/hosts.md`, or a section such as `docs/guides/hosts.md#reboot-a-host`."""
    page, _, section = part.partition("#")
    commands = commands_in(page, (ROOT / page).read_text())
    return [command for command in commands if not section or section in command.sections]


def block(page: str, language: str, containing: str = "") -> str:
    """The first block of a page in this language that contains the text."""
    blocks: list[str] = re.findall(rf"^```{language}\n(.*?)^```", (ROOT / page).read_text(), re.DOTALL | re.MULTILINE)
    return next(text for text in blocks if containing in text)


def as_shown(printed: str) -> list[str]:
    return [line.rstrip() for line in SECRET.sub(r"\1...", printed).rstrip().splitlines()]


def essence(line: str, alike: Sequence[str]) -> str:
    """A line without its ids, times, sizes and column widths, and with one name for the hosts in `alike`."""
    for host in alike:
        line = re.sub(rf"\b{host}\b", "HOST", line)
    for pattern, word in VARYING.items():
        line = re.sub(pattern, word, line)
    return " ".join(line.split())


def matches(shown: list[str], printed: list[str], alike: Sequence[str] = ()) -> bool:
    pattern = "".join(r"(?:.*\n)*" if line == ANY_LINES else re.escape(essence(line, alike)) + "\n" for line in shown)
    return re.fullmatch(pattern, "".join(essence(line, alike) + "\n" for line in printed)) is not None


def record(command: Command, printed: list[str]) -> None:
    """Replaces the command's output in its page. Earlier calls may have moved the command."""
    file = ROOT / command.page
    text = file.read_text()
    wanted = (command.sections, command.line, command.output)
    now = next(it for it in commands_in(command.page, text) if (it.sections, it.line, it.output) == wanted)
    lines = text.splitlines()
    lines[now.number : now.number + len(now.output)] = printed
    file.write_text("\n".join(lines) + "\n")


def internal_words(text: str) -> list[str]:
    """The words in a text that a new user should not need to know."""
    return re.findall(r"\b(?:ring|group|session)s?\b", text.lower())

#!/usr/bin/env python3
"""Runs scripts/demo, and writes the README's recording of it: docs/images/demo.svg. Needs root."""

import dataclasses
import html
import os
import pty
import re
import subprocess
import sys
import textwrap
import time
from pathlib import Path

ROOT = Path(__file__).resolve().parents[3]
PICTURE = ROOT / "docs/images/demo.svg"
FIRST_STEP = "Deploying a web application"
STEP_AFTER_THE_LAST = "==> Done"

COLUMNS = 132
ROWS = 26
ROW_PX = 18
CHARACTER_PX = 7.83
MARGIN_PX = 14

# A reader needs some time for each line, and does not want to wait as long as the demo did.
PAUSE_MIN_S = 0.25
PAUSE_MAX_S = 2.5
FINAL_PAUSE_S = 8.0

ESCAPE = re.compile(r"\x1b\[[0-9;?]*[A-Za-z]")
# The recording machine's name, and the demo's temporary folder.
LOCAL_FOLDER = re.compile(r"\S+:/\S*longshore-demo-\w+")
# An image in the demo's own registry.
LOCAL_IMAGE = re.compile(r"[\d.]+:\d+/library/(\S+)")


@dataclasses.dataclass
class Line:
    text: str
    pause_before_s: float

    def style(self) -> str:
        """The name of the line's class in the picture's style sheet."""
        if self.text.startswith("==>"):
            return "step"
        if self.text.lstrip().startswith("$ "):
            return "command"
        return "good" if self.text.lstrip().startswith("ok") else "output"


def run_demo() -> list[Line]:
    """Runs the demo on a terminal, since it would otherwise print its lines in bursts."""
    reading_end, writing_end = pty.openpty()
    demo = subprocess.Popen([ROOT / "scripts/demo"], stdin=subprocess.DEVNULL, stdout=writing_end, stderr=writing_end)
    os.close(writing_end)

    lines = []
    previous = time.monotonic()
    with os.fdopen(reading_end) as terminal:
        try:
            for printed in terminal:
                print(printed, end="", flush=True)
                now = time.monotonic()
                lines.append(Line(ESCAPE.sub("", printed).rstrip(), now - previous))
                previous = now
        except OSError:
            pass  # Linux reports the end of a terminal's output as an error.

    if demo.wait() != 0:
        sys.exit("error: the demo failed, so the picture is unchanged")
    return lines


def without_local_names(text: str) -> str:
    """Shortens what depends on the recording machine. The columns of tables keep their places."""
    text = LOCAL_IMAGE.sub(lambda image: image[1].ljust(len(image[0])), text)
    return LOCAL_FOLDER.sub("...", text)


def shown_part(lines: list[Line]) -> list[Line]:
    """The steps about the application, wrapped to the picture's width, and without the dots of waits."""
    first = next(at for at, line in enumerate(lines) if FIRST_STEP in line.text)
    end = next(at for at, line in enumerate(lines) if STEP_AFTER_THE_LAST in line.text)

    shown = []
    pause_s = 0.0
    for line in lines[first:end]:
        pause_s += line.pause_before_s
        if re.fullmatch(r"\.+", line.text):
            continue
        for row in textwrap.wrap(without_local_names(line.text), COLUMNS, subsequent_indent=" " * 6) or [""]:
            shown.append(Line(row, min(max(pause_s, PAUSE_MIN_S), PAUSE_MAX_S)))
            pause_s = 0.0
    return shown


def draw(lines: list[Line]) -> str:
    """All lines are on one sheet. It moves up behind a window, so that each line enters at the bottom."""
    total_s = sum(line.pause_before_s for line in lines) + FINAL_PAUSE_S
    frames = []
    texts = []
    elapsed_s = 0.0
    for number, line in enumerate(lines, start=1):
        elapsed_s += line.pause_before_s if number > 1 else 0
        frames.append(f"{100 * elapsed_s / total_s:.2f}%{{transform:translateY({(ROWS - number) * ROW_PX}px)}}")
        texts.append(f'<text y="{number * ROW_PX - 5}" class="{line.style()}">{html.escape(line.text)}</text>')

    width = round(COLUMNS * CHARACTER_PX)
    height = ROWS * ROW_PX
    last_screen = f"translateY({(ROWS - len(lines)) * ROW_PX}px)"
    return "\n".join(
        [
            f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {width + 2 * MARGIN_PX} {height + 2 * MARGIN_PX}">',
            "<style>",
            'text{font:13px "DejaVu Sans Mono",Menlo,Consolas,monospace;white-space:pre;fill:#c9d1d9}',
            ".step{fill:#79c0ff;font-weight:bold}.command{fill:#fff;font-weight:bold}.good{fill:#7ee787}",
            f"g{{transform:{last_screen};animation:scroll {total_s:.1f}s step-end infinite}}",
            "@media(prefers-reduced-motion){g{animation:none}}",
            f"@keyframes scroll{{{''.join(frames)}}}",
            "</style>",
            '<rect width="100%" height="100%" rx="8" fill="#0d1117"/>',
            f'<svg x="{MARGIN_PX}" y="{MARGIN_PX}" width="{width}" height="{height}"><g xml:space="preserve">',
            *texts,
            "</g></svg></svg>\n",
        ]
    )


if __name__ == "__main__":
    if sys.argv[1:]:
        print(__doc__)
        sys.exit(0 if sys.argv[1] in ("-h", "--help") else 2)
    PICTURE.write_text(draw(shown_part(run_demo())))

"""Opens the dashboard's page about the fleet in Chromium, as a person would, and prints what it saw as JSON.

python3 dashboard.py URL HOSTS FOLDER NAME [DOCUMENT]

Waits until the page shows HOSTS hosts, and saves pictures NAME*.png to FOLDER. With DOCUMENT, a JSON file takes the place of
the node's answers.
"""

import json
import sys
from pathlib import Path

from chromium import chromium

PICTURES = {"": (1280, 900, "light"), "-dark": (1280, 900, "dark"), "-narrow": (320, 900, "light")}


def main(url, hosts, folder, name, document=None):
    problems = []
    with chromium() as browser:
        page = browser.new_page(viewport={"width": 1280, "height": 900})
        page.on("console", lambda line: problems.append(line.text) if line.type == "error" else None)
        page.on("pageerror", lambda error: problems.append(str(error)))
        page.on("dialog", lambda dialog: (problems.append(f"a dialog: {dialog.message}"), dialog.dismiss()))
        if document:
            # Not with a route of Playwright: that would add some 100 ms of its own.
            text = json.dumps(Path(document).read_text())
            page.add_init_script(
                f"const answer = {text}, real = fetch;"
                "window.fetch = async (path, options) => path.endsWith('/overview') ? new Response(answer) : real(path, options);"
            )
        page.goto(f"{url}#/fleet", wait_until="commit")
        shown = page.wait_for_function(
            "hosts => document.querySelectorAll('.host').length == hosts && performance.now()", arg=int(hosts), timeout=30000
        ).json_value()
        seen = {"first_view_ms": shown, "summary": page.inner_text("#summary")}
        for field, section in {"to_do": "#problems", "incident": "#incident"}.items():
            seen[field] = "".join(page.locator(section).all_inner_texts())
        if not document:
            seen["cost"] = page.locator(".cost:visible").first.inner_text()
        for suffix, (width, height, scheme) in PICTURES.items():
            page.set_viewport_size({"width": width, "height": height})
            page.emulate_media(color_scheme=scheme)
            page.screenshot(path=f"{folder}/{name}{suffix}.png")
        seen["width_at_320"] = page.evaluate("document.documentElement.scrollWidth")
        # By keyboard: after the links to the pages, the first host has the focus, and the ring shows its part.
        page.get_by_role("link", name="Fleet").focus()
        page.keyboard.press("Tab")
        seen["focused"] = page.evaluate("document.activeElement.className")
        seen["dimmed"] = page.evaluate("document.querySelectorAll('#ring .dim').length")
        seen["partitions"] = page.evaluate("document.querySelectorAll('#ring path').length")
        seen["problems"] = problems
        browser.close()
    print(json.dumps(seen))


main(*sys.argv[1:])

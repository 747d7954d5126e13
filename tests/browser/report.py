"""Opens the report of a validation in light and dark, narrow, and for print. Prints what it finds as JSON.

python3 report.py FILE FOLDER_FOR_PICTURES
"""

import json
import sys
from pathlib import Path

from playwright.sync_api import sync_playwright

CHROMIUM = "/usr/bin/chromium"


def main(file, folder):
    url, problems, backgrounds = Path(file).resolve().as_uri(), [], []
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=CHROMIUM, args=["--no-sandbox"])
        page = browser.new_page(viewport={"width": 1120, "height": 800})
        page.on("console", lambda message: problems.append(message.text))
        page.on("request", lambda request: request.url == url or problems.append(f"request for {request.url}"))
        page.goto(url)
        for media, scheme in [("screen", "light"), ("screen", "dark"), ("print", "dark")]:
            page.emulate_media(media=media, color_scheme=scheme)
            backgrounds.append(page.evaluate("getComputedStyle(document.body).backgroundColor"))
            page.screenshot(path=f"{folder}/report-{media}-{scheme}.png", full_page=True)
        page.emulate_media(media="screen")
        page.set_viewport_size({"width": 320, "height": 800})
        seen = {
            "problems": problems,
            "backgrounds": len(set(backgrounds)),
            "verdict": page.text_content("h1"),
            "bars": page.locator("rect").count(),
            "width_at_320": page.evaluate("document.documentElement.scrollWidth"),
        }
        browser.close()
    print(json.dumps(seen))


main(*sys.argv[1:])

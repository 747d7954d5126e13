"""Opens the dashboard in many tabs at once, and keeps them open until its standard input ends.

python3 tabs.py URL TABS
"""

import sys

from chromium import chromium


def main(url, tabs):
    with chromium() as browser:
        # Pages of one context share its connections.
        context = browser.new_context()
        context.on("requestfailed", lambda it: print(it.url, it.failure, file=sys.stderr))
        pages = [context.new_page() for _ in range(int(tabs))]
        for page in pages:
            page.goto(url, wait_until="commit")
        for page in pages:
            page.wait_for_selector(".host", timeout=30000)
        print(f"{len(pages)} tabs show hosts", flush=True)
        sys.stdin.read()
        browser.close()


main(*sys.argv[1:])

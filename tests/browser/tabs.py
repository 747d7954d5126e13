"""Opens the dashboard in many tabs at once, and keeps them open until its standard input ends.

python3 tabs.py URL TABS
"""

import sys

from chromium import chromium


def report(request):
    # Chromium also calls a request aborted if its answer is "not modified".
    if request.failure != "net::ERR_ABORTED":
        print(request.url, request.failure, file=sys.stderr)


def main(url, tabs):
    with chromium() as browser:
        # Pages of one context share its connections.
        context = browser.new_context()
        context.on("requestfailed", report)
        pages = [context.new_page() for _ in range(int(tabs))]
        for page in pages:
            page.goto(url, wait_until="commit")
        for page in pages:
            page.wait_for_selector(".host", timeout=30000)
        print(f"{len(pages)} tabs show hosts", flush=True)
        sys.stdin.read()
        browser.close()


main(*sys.argv[1:])

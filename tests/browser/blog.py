"""The steps of tests/ingress/blog.py that need Chromium.

python3 blog.py PICTURES STEP ADDRESS [ARGUMENT...]
"""

import sys

from chromium import chromium
from playwright.sync_api import expect

BLOG, PASSWORD = "https://blog.example.com", "only-for-this-Test-7"
pictures, step, address, *arguments = sys.argv[1:]


def install(page):
    page.goto(f"{BLOG}/wp-admin/install.php?step=1")
    for field, text in {
        "weblog_title": "Blog",
        "user_login": "admin",
        "pass1": PASSWORD,
        "admin_email": "admin@example.com",
    }.items():
        page.fill(f"#{field}", text)
    page.click("#submit", timeout=90000)
    expect(page.locator("h1")).to_have_text("Success!")


def log_in(page):
    page.goto("http://blog.example.com/wp-admin/")
    # The page moves the focus there a moment after it has loaded.
    expect(page.locator("#user_login")).to_be_focused()
    page.fill("#user_login", "admin")
    page.fill("#user_pass", PASSWORD)
    page.click("#wp-submit")
    expect(page.locator("#wpadminbar")).to_have_css("position", "fixed")
    assert page.url == f"{BLOG}/wp-admin/", page.url
    assert page.evaluate("performance.getEntriesByType('navigation')[0].nextHopProtocol") == "h2"
    page.screenshot(path=f"{pictures}/blog.png")


def dashboard(page, token, picture):
    page.goto(f"https://{address}:7443/ui/")
    page.get_by_label("Access token").fill(token)
    page.get_by_role("button", name="Log in").click()
    expect(page.locator("#names .row")).to_have_count(3)
    expect(page.locator(".project")).to_have_count(2)
    print(page.locator("body").inner_text())
    page.screenshot(path=f"{pictures}/{picture}.png")
    page.set_viewport_size({"width": 320, "height": 900})
    assert page.evaluate("document.documentElement.scrollWidth") == 320


expect.set_options(timeout=60000)
with chromium(f"--host-resolver-rules=MAP * {address}") as browser:
    globals()[step](
        browser.new_page(viewport={"width": 1280, "height": 800}, ignore_https_errors=step == "dashboard"), *arguments
    )
    browser.close()

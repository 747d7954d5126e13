"""Logs in to the dashboard in Chromium, and uses each button of the project `shop`.

python3 actions.py ORIGIN PICTURES VIEWER_TOKEN DEVELOPER_TOKEN OPERATOR_TOKEN
"""

import sys

from chromium import chromium
from playwright.sync_api import expect


def log_in(page, token):
    page.get_by_label("Access token").fill(token)
    page.get_by_role("button", name="Log in").click()


def main(origin, pictures, viewer, developer, operator):
    expect.set_options(timeout=60000)
    with chromium() as browser:
        page = browser.new_page(viewport={"width": 1280, "height": 900}, ignore_https_errors=True)
        errors = []
        page.on("pageerror", lambda error: errors.append(str(error)))
        page.goto(f"{origin}/ui/#/projects/shop")

        def open_tab(name):
            page.locator(".tabs").get_by_role("link", name=name).click()

        def row(name):
            return page.locator(f".row[data-key='{name}']")

        log_in(page, "wrong")
        expect(page.locator("#login [role=alert]")).to_contain_text("token")
        page.screenshot(path=f"{pictures}/login.png")
        # The developer has the permissions, but the project is root's.
        for token in (viewer, developer):
            log_in(page, token)
            open_tab("Logs")
            expect(page.locator("#logs")).to_contain_text("Your role does not allow")
            open_tab("Deploys")
            expect(row("#2")).to_contain_text("done")
            expect(page.locator("main button")).to_have_count(0)
            with page.expect_navigation():
                page.get_by_role("button", name="Log out").click()
        log_in(page, f' "{operator}" ')
        for tab, pressed, shown_in, changed, text in [
            ("Overview", "web", "Deploys", "#3", "done"),
            ("Deploys", "#1", "Deploys", "#4", "done"),
            ("Overview", "dump", "Overview", "dump", "code 0"),
        ]:
            open_tab(tab)
            row(pressed).get_by_role("button").click()
            page.locator("dialog button[value=yes]").click()
            open_tab(shown_in)
            expect(row(changed)).to_contain_text(text)
        open_tab("Backups")
        page.get_by_role("button", name="Back up now").click()
        expect(page.locator("#backups .row").first).to_contain_text("By hand")
        page.get_by_role("link", name="Projects").click()
        expect(page.locator("#copies")).to_contain_text("No copy: shop")
        page.locator(".project").click()
        open_tab("Logs")
        expect(page.locator("#output")).to_contain_text("<b>serving</b> one")
        page.screenshot(path=f"{pictures}/project.png")
        page.set_viewport_size({"width": 320, "height": 900})
        page.screenshot(path=f"{pictures}/project-narrow.png")
        assert page.evaluate("document.documentElement.scrollWidth") == 320

        page.goto(f"data:text/html,<form method=post action='{origin}/v1/projects/shop/restart'><button>Win</button></form>")
        page.get_by_role("button").click()
        expect(page.locator("body")).to_contain_text("another site")
        assert not errors, errors
        browser.close()


main(*sys.argv[1:])

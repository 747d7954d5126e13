"""Three hosts, and a browser on one of them. No host has a route to the outside."""

import contextlib
import ctypes
import http.client
import os
import re
from concurrent.futures import ThreadPoolExecutor

from chromium import chromium
from playwright.sync_api import expect

from checks import same
from image_hosts import ImageHosts

NAMES = {"p1": "ash", "p2": "birch", "p3": "cedar"}
CLONE_NEWNET = 0x40000000
PHONE = {"width": 320, "height": 720}
DESKTOP = {"width": 1440, "height": 900}


class Desk(ImageHosts):
    closed = ()
    # The host with the browser.
    seat = 1

    def __init__(self, *arguments):
        super().__init__(*arguments)
        # Commands keep this thread, which is neither in the browser's network nor under its limits.
        self.outside = ThreadPoolExecutor(1)
        self.errors = []

    def form(self):
        self.settings["LONGSHORE_DEFAULT_BACKUPS"] = "off"
        super().form()

    def attempt(self, *command, **options):
        return self.outside.submit(super().attempt, *command, **options).result()

    def start(self, name, *command):
        super().start(name, *(NAMES.get(word, word) for word in command))

    @contextlib.contextmanager
    def browser(self):
        """Moves the calling thread into the network of `seat`."""
        with open(self.networks[self.seat - 1]) as network:
            assert ctypes.CDLL(None).setns(network.fileno(), CLONE_NEWNET) == 0
        expect.set_options(timeout=90000)
        with chromium() as self.chromium:
            yield
            self.chromium.close()
        same(self.errors, [])

    def link(self, token=None):
        variables = [f"LONGSHORE_TOKEN={token}"] if token else []
        command = [self.longshore, "--data-dir", self.folder / str(self.seat), "ui", "--link"]
        return self.run("env", *variables, *command).stdout.strip()

    def add_user(self, name, options):
        """Returns a token."""
        self.type(f"access user add {name} {options}")
        return re.search(r"LSA1\S+", self.type(f"access token create {name}")).group()

    @contextlib.contextmanager
    def tab(self, url, **options):
        with self.chromium.new_context(viewport=DESKTOP, ignore_https_errors=True, **options) as context:
            context.set_default_timeout(90000)
            page = context.new_page()
            page.on("pageerror", lambda error: self.errors.append(str(error)))
            page.on("dialog", lambda dialog: (self.errors.append(f"a dialog: {dialog.message}"), dialog.dismiss()))
            page.goto(url)
            yield page

    def request(self, path, domain="127.0.0.1", port=80, method="GET", secret=None, body=None):
        """Returns the status and the text of an answer of `seat`."""
        headers = {"Host": domain, "Content-Type": "application/json"} | ({"Authorization": f"Bearer {secret}"} if secret else {})
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port, timeout=30)) as connection:
            connection.request(method, path, body, headers)
            answer = connection.getresponse()
            return answer.status, answer.read().decode(errors="replace")


def go_to(page, project, tab):
    page.locator(f"aside [data-key={project}] a").click()
    page.locator(".tabs").get_by_role("link", name=tab).click()


def look(page, name):
    """Checks that the page fits a phone."""
    folder = os.environ.get("LONGSHORE_TEST_PICTURES")
    for size, viewport in {"phone": PHONE, "desktop": DESKTOP}.items():
        page.set_viewport_size(viewport)
        for scheme in ("dark", "light") if folder else ():
            page.emulate_media(color_scheme=scheme)
            page.screenshot(path=f"{folder}/{name}-{size}-{scheme}.png", full_page=True)
        same((name, page.evaluate("document.documentElement.scrollWidth")), (name, viewport["width"]))

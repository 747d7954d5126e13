"""Starts Debian's Chromium for a test."""

import contextlib
import ctypes
import errno
import pathlib
import socket

from playwright.sync_api import sync_playwright

# From seccomp.h.
ALLOW, FAIL_WITH, EQUAL = 0x7FFF0000, 0x00050000, 4
# About nine times the share of another session.
NICENESS = -10


class Comparison(ctypes.Structure):
    _fields_ = (("argument", ctypes.c_uint), ("operator", ctypes.c_int), ("values", ctypes.c_uint64 * 2))


def hide_network_changes():
    """Chromium aborts its requests when Netlink reports a new address, as of another test's bridge."""
    seccomp = ctypes.CDLL("libseccomp.so.2")
    seccomp.seccomp_init.restype = ctypes.c_void_p
    rules = ctypes.c_void_p(seccomp.seccomp_init(ALLOW))
    call = seccomp.seccomp_syscall_resolve_name(b"socket")
    is_netlink = ctypes.byref(Comparison(0, EQUAL, (socket.AF_NETLINK, 0)))
    assert seccomp.seccomp_rule_add_array(rules, FAIL_WITH | errno.EAFNOSUPPORT, call, 1, is_netlink) == 0
    assert seccomp.seccomp_load(rules) == 0


def give_priority(browser):
    """Gives the browser a larger share of the cores.

    Linux shares them equally between sessions, and each engine and node of other tests has its own.
    Open dashboards can use up the browser's share by polling. Further pages then never load.
    """
    processes = browser.new_browser_cdp_session().send("SystemInfo.getProcessInfo")["processInfo"]
    [main] = [process["id"] for process in processes if process["type"] == "browser"]
    with contextlib.suppress(FileNotFoundError, PermissionError):
        pathlib.Path(f"/proc/{main}/autogroup").write_text(str(NICENESS))


@contextlib.contextmanager
def chromium(*flags):
    hide_network_changes()
    with sync_playwright() as playwright:
        arguments = ["--no-sandbox", "--no-proxy-server", *flags]
        browser = playwright.chromium.launch(executable_path="/usr/bin/chromium", args=arguments)
        give_priority(browser)
        yield browser

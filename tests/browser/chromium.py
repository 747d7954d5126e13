"""Starts Debian's Chromium for a test."""

import contextlib
import ctypes
import errno
import socket

from playwright.sync_api import sync_playwright

# From seccomp.h.
ALLOW, FAIL_WITH, EQUAL = 0x7FFF0000, 0x00050000, 4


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


@contextlib.contextmanager
def chromium(*flags):
    hide_network_changes()
    with sync_playwright() as playwright:
        yield playwright.chromium.launch(executable_path="/usr/bin/chromium", args=["--no-sandbox", "--no-proxy-server", *flags])

"""Runs in a guest, and takes memory until the kernel kills it."""

import time

taken = []
while True:
    taken.append(b"x" * (2 << 20))
    time.sleep(0.2)

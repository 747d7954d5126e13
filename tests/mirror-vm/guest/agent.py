"""Runs in a guest, and answers the test's requests on a virtio port: one line of JSON for each request and answer."""

import ctypes
import json
import os
import queue
import socket
import subprocess
import threading

PORT = "/dev/vport0p1"
THREADS = 4
MCL_CURRENT_FUTURE_ONFAULT = 7


def run(command):
    ended = subprocess.run(command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
    return {"code": ended.returncode, "output": ended.stdout}


def order(path, line, limit_s):
    with socket.socket(socket.AF_UNIX) as connection:
        connection.settimeout(limit_s)
        connection.connect(path)
        connection.sendall(line.encode() + b"\n")
        with connection.makefile() as answers:
            return json.loads(answers.readline())


def read(path):
    with open(path) as file:
        return file.read()


def write(path, text):
    with open(path, "w") as file:
        file.write(text)


def space(path):
    found = os.statvfs(path)
    return {"size": found.f_blocks * found.f_frsize, "free": found.f_bavail * found.f_frsize}


ACTIONS = {action.__name__: action for action in (run, order, read, write, space, os.kill)}


def answer_requests(requests, port):
    while True:
        request = requests.get()
        try:
            answer = {"result": ACTIONS[request["action"]](*request["arguments"])}
        except (OSError, ValueError) as error:
            answer = {"error": repr(error)}
        line = json.dumps(answer | {"id": request["id"]}).encode() + b"\n"
        with port_lock:
            while line:
                line = line[os.write(port, line) :]


# The agent must answer while the guest has no memory left.
ctypes.CDLL(None).mlockall(MCL_CURRENT_FUTURE_ONFAULT)
port = os.open(PORT, os.O_RDWR)
port_lock = threading.Lock()
requests = queue.SimpleQueue()
for _ in range(THREADS):
    threading.Thread(target=answer_requests, args=(requests, port), daemon=True).start()
os.write(port, b'{"id": 0, "result": "ready"}\n')
with open(port, "rb") as lines:
    for line in lines:
        requests.put(json.loads(line))

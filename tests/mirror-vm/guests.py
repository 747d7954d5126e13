"""Two QEMU guests with systemd. Their only network is a cable to each other."""

import contextlib
import itertools
import json
import os
import queue
import re
import socket
import subprocess
import threading
import time

MIB = 1 << 20
LIMIT_S = 300
HANG_S = 60
# systemd would end a unit that hangs after 90 s, and so hide the hang.
SHUTDOWN_LIMIT_S = 85
MTU = 16000
WRITER_PORTS = 3
KERNEL_OPTIONS = f"""
    console=ttyS0 quiet panic=-1 printk.devkmsg=on mitigations=off no_timer_check cryptomgr.notests net.ifnames=0 nokaslr
    sysctl.kernel.hung_task_timeout_secs={HANG_S} systemd.log_target=kmsg systemd.log_level=info systemd.show_status=no
"""
KERNEL_FAULT = re.compile(r"blocked for more than|Kernel panic|kernel BUG|BUG: (?!soft lockup)|WARNING: CPU")


class Hang(AssertionError):
    pass


class GuestError(OSError):
    """A request has failed in the guest, or has got no answer."""


def report(line):
    print(f"  {time.strftime('%H:%M:%S')} {line}", flush=True)


class Guest:
    def __init__(self, system, number, memory_mib, disk_limit):
        self.system = system
        self.number = number
        self.memory_mib = memory_mib
        self.disk_limit = disk_limit
        self.folder = system.work / f"guest-{number}"
        self.console = self.folder / "console"
        self.data_disk = self.folder / "data.disk"
        self.checked_until = 0
        self.process = None
        self.agent = None
        self.answers = {}
        self.ids = itertools.count(1)
        self.send_lock = threading.Lock()

        self.folder.mkdir()
        self.console.touch()
        subprocess.run(["mkfs.ext4", "-q", "-m", "0", self.data_disk, "3G"], check=True, stdout=subprocess.DEVNULL)
        with open(os.open(self.folder / "swap.disk", os.O_WRONLY | os.O_CREAT, 0o600), "w") as swap:
            swap.truncate(128 * MIB)
        subprocess.run(["mkswap", "--quiet", self.folder / "swap.disk"], check=True)

    def __str__(self):
        return f"guest {self.number}"

    def devices(self):
        """The order gives the names in the guest: vport0p1 and so on, vda, vdb, vdc."""
        yield "-chardev", f"file,id=console,path={self.console},append=on"
        yield "-serial", "chardev:console"
        yield "-device", "virtio-serial"
        yield "-chardev", f"socket,id=agent,fd={self.agent_end.fileno()}"
        yield "-device", "virtserialport,chardev=agent,nr=1"
        for port in range(2, 2 + WRITER_PORTS):
            yield "-chardev", f"file,id=port{port},path={self.folder}/port-{port},append=on"
            yield "-device", f"virtserialport,chardev=port{port},nr={port}"

        # The host's page cache outlives QEMU, so flushes would only load the host.
        disks = [f"{self.system.root_disk},snapshot=on", f"{self.data_disk}{self.disk_limit}", f"{self.folder}/swap.disk"]
        for index, disk in enumerate(disks):
            yield "-drive", f"if=none,id=disk{index},format=raw,cache=unsafe,file={disk}"
            yield "-device", f"virtio-blk,drive=disk{index}"

        own, other = (self.system.work / f"cable-{number}" for number in (self.number, 3 - self.number))
        yield "-netdev", f"dgram,id=cable,local.type=unix,local.path={own},remote.type=unix,remote.path={other}"
        yield "-device", f"virtio-net,netdev=cable,host_mtu={MTU},mac=02:00:00:00:00:0{self.number},romfile="

    def power_on(self):
        self.agent, self.agent_end = socket.socketpair()
        self.answers = {0: queue.SimpleQueue()}
        command = self.system.qemu(self.system.accelerator)
        command += ["-m", str(self.memory_mib), "-initrd", self.system.debian / "initrd"]
        command += ["-append", " ".join(KERNEL_OPTIONS.split()), *itertools.chain(*self.devices())]
        environment = os.environ | {"TMPDIR": str(self.folder)}
        with self.agent_end:
            self.process = subprocess.Popen(
                command, stdin=subprocess.DEVNULL, pass_fds=[self.agent_end.fileno()], env=environment
            )
        threading.Thread(target=self.receive, args=(self.agent, self.answers), daemon=True).start()

    def until_booted(self):
        self.answer_to(0, "its boot", LIMIT_S)
        self.call("write", "/proc/sys/kernel/printk", "7")
        self.run("sh", "-c", f"busybox ip address add 10.0.0.{self.number}/24 dev eth0 && busybox ip link set eth0 up")

    @staticmethod
    def receive(agent, answers):
        with agent, contextlib.suppress(OSError, ValueError), agent.makefile() as lines:
            for answer in map(json.loads, lines):
                if waiting := answers.get(answer["id"]):
                    waiting.put(answer)
        for waiting in list(answers.values()):
            waiting.put({"error": "the guest has ended"})

    def answer_to(self, number, what, limit_s):
        answers = self.answers
        try:
            answer = answers[number].get(timeout=limit_s)
        except (queue.Empty, KeyError):
            answer = {"error": f"no answer within {limit_s} s"}
        answers.pop(number, None)
        if "error" in answer:
            raise GuestError(f"{self}, {what}: {answer['error']}")
        return answer["result"]

    def call(self, action, *arguments, limit_s=LIMIT_S):
        """Calls a function of guest/agent.py."""
        with self.send_lock:
            number = next(self.ids)
            self.answers[number] = queue.SimpleQueue()
            self.agent.sendall(json.dumps({"id": number, "action": action, "arguments": arguments}).encode() + b"\n")
        return self.answer_to(number, f"{action} {arguments}", limit_s)

    def run(self, *command, limit_s=LIMIT_S):
        ended = self.call("run", [str(word) for word in command], limit_s=limit_s)
        assert ended["code"] == 0, f"{self}: {command} has failed: {ended['output']}"
        return ended["output"]

    def start_unit(self, name, settings, *command):
        """Its messages go to the console."""
        properties = [f"--property={setting}" for setting in ["StandardError=file:/dev/kmsg", *settings]]
        self.run("systemd-run", "--quiet", "--collect", f"--unit={name}", *properties, *command)

    def mark(self):
        return self.console.stat().st_size

    def log_since(self, mark=0):
        with open(self.console, "rb") as console:
            console.seek(mark)
            return console.read().decode(errors="replace").replace("\r", "")

    def require_healthy_kernel(self):
        log = self.log_since(self.checked_until)
        if found := KERNEL_FAULT.search(log):
            # The stacks follow the first line.
            time.sleep(5)
            log = self.log_since(self.checked_until)
            raise Hang(f"the kernel of {self} reports:\n{log[max(0, found.start() - 100) :][:6000]}")
        # The last line may be half written.
        self.checked_until += log.rfind("\n") + 1

    def blocked_tasks(self):
        mark = self.mark()
        with contextlib.suppress(OSError):
            self.call("write", "/proc/sysrq-trigger", "w", limit_s=HANG_S)
        return self.log_since(mark)

    def shut_down(self, verb="poweroff"):
        """Returns the duration. QEMU exits also for a reboot."""
        mark = self.mark()
        began = time.monotonic()
        # The answer may not get out any more.
        with contextlib.suppress(OSError):
            self.call("run", ["systemctl", "--no-block", verb], limit_s=HANG_S)
        try:
            self.process.wait(SHUTDOWN_LIMIT_S)
        except subprocess.TimeoutExpired:
            raise Hang(f"{self} does not shut down:\n{self.blocked_tasks()}") from None
        assert re.search("reboot: (Restarting system|Power down)", self.log_since(mark)), f"{self} has crashed"
        return time.monotonic() - began

    def cut_power(self):
        if self.process:
            self.process.kill()
            self.process.wait()


@contextlib.contextmanager
def two_guests(system, memory_mib=384, disk_limit=""):
    """`disk_limit` has QEMU's throttling options for the data disk."""
    guests = [Guest(system, number, memory_mib, disk_limit and f",{disk_limit}") for number in (1, 2)]
    try:
        for guest in guests:
            guest.power_on()
        for guest in guests:
            guest.until_booted()
        report(f"two guests run Linux {guests[0].call('read', '/proc/sys/kernel/osrelease').strip()}")
        yield guests
        for guest in guests:
            guest.require_healthy_kernel()
    except BaseException:
        for guest in guests:
            print(f"The console of {guest} ends with:", *guest.log_since().splitlines()[-30:], sep="\n    ", flush=True)
        raise
    finally:
        for guest in guests:
            guest.cut_power()


def until(what, condition, limit_s=LIMIT_S, pause_s=0.3):
    """Returns the first true result. A server that starts refuses connections for a moment."""
    deadline = time.monotonic() + limit_s
    while True:
        last_error = ""
        try:
            if found := condition():
                return found
        except GuestError as error:
            last_error = f": {error}"
        assert time.monotonic() < deadline, f"waited {limit_s} s for {what}{last_error}"
        time.sleep(pause_s)

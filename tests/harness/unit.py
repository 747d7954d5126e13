"""Runs a command under the limits of a systemd unit, without systemd. Needs root. The command keeps the process id.

Usage: unit.py UNIT_FILE [PATH_IN_THE_UNIT=PATH_HERE]... -- COMMAND...

It applies Environment, CapabilityBoundingSet, NoNewPrivileges, MemoryDenyWriteExecute,
ProtectSystem=strict with its writable paths, RestrictAddressFamilies and RestrictNamespaces; and
SystemCallFilter if `systemd-analyze` is installed. Tests keep their files in /tmp, so there is no
PrivateTmp. scripts/test-packages has the real systemd.

The command can use `systemd-run`. That starts a program outside its limits, and under those that `--property` names.
"""

import ctypes
import errno
import json
import os
import shutil
import signal
import socket
import subprocess
import sys
from typing import NoReturn

Unit = dict[str, list[str]]

# In the order of their numbers in linux/capability.h.
CAPABILITIES = """CHOWN DAC_OVERRIDE DAC_READ_SEARCH FOWNER FSETID KILL SETGID SETUID SETPCAP LINUX_IMMUTABLE NET_BIND_SERVICE
NET_BROADCAST NET_ADMIN NET_RAW IPC_LOCK IPC_OWNER SYS_MODULE SYS_RAWIO SYS_CHROOT SYS_PTRACE SYS_PACCT SYS_ADMIN SYS_BOOT
SYS_NICE SYS_RESOURCE SYS_TIME SYS_TTY_CONFIG MKNOD LEASE AUDIT_WRITE AUDIT_CONTROL SETFCAP MAC_OVERRIDE MAC_ADMIN
SYSLOG WAKE_ALARM BLOCK_SUSPEND AUDIT_READ PERFMON BPF CHECKPOINT_RESTORE"""
PR_CAPBSET_DROP, PR_SET_NO_NEW_PRIVS, PR_SET_MDWE = 24, 38, 65
CLONE_NEWNS, MS_BIND, MS_REC, MS_SLAVE = 0x20000, 0x1000, 0x4000, 0x80000
SYS_MOUNT_SETATTR, AT_FDCWD, AT_RECURSIVE = 442, -100, 0x8000
ALLOW, KILL_PROCESS, ERRNO, EQUAL = 0x7FFF0000, 0x80000000, 0x50000, 4
ADDRESS_FAMILIES = 46
# The variable with the descriptor on which `systemd-run` reaches the process that starts units.
MANAGER = "TEST_UNIT_MANAGER"

libc = ctypes.CDLL(None, use_errno=True)


class Comparison(ctypes.Structure):
    """`scmp_arg_cmp` of libseccomp."""

    _fields_ = (("argument", ctypes.c_uint), ("operator", ctypes.c_int), ("a", ctypes.c_uint64), ("b", ctypes.c_uint64))


def check(result: int, what: str) -> None:
    if result < 0:
        sys.exit(f"unit.py: cannot {what}: {os.strerror(ctypes.get_errno())}")


def prctl(option: int, value: int) -> int:
    return int(libc.prctl(option, *map(ctypes.c_ulong, (value, 0, 0, 0))))


def parse(lines: list[str]) -> Unit:
    unit: Unit = {}
    for line in lines:
        name, _, value = line.partition("=")
        unit.setdefault(name, []).extend(word.strip('"') for word in value.split())
    return unit


def is_on(unit: Unit, name: str) -> bool:
    return unit.get(name) == ["yes"]


def set_read_only(path: str, is_read_only: bool) -> None:
    attributes = (ctypes.c_uint64 * 4)(is_read_only, not is_read_only, 0, 0)
    size = ctypes.c_size_t(ctypes.sizeof(attributes))
    check(libc.syscall(SYS_MOUNT_SETATTR, AT_FDCWD, path.encode(), AT_RECURSIVE, attributes, size), f"remount {path}")


def protect_system(unit: Unit, places: dict[str, str]) -> None:
    def here(path: str) -> str:
        return next((new + path.removeprefix(old) for old, new in places.items() if path.startswith(old)), path)

    state = [here(f"/var/lib/{name}") for name in unit.get("StateDirectory", [])]
    for folder in state:
        os.makedirs(folder, 0o700, exist_ok=True)
    writable = [here(path.removeprefix("-")) for path in unit.get("ReadWritePaths", [])]
    check(libc.unshare(CLONE_NEWNS), "make a mount namespace")
    check(libc.mount(None, b"/", None, ctypes.c_ulong(MS_REC | MS_SLAVE), None), "keep mounts from the host")
    set_read_only("/", True)
    for path in filter(os.path.exists, ["/dev", "/proc", "/sys", *state, *writable]):
        if not os.path.ismount(path):
            check(libc.mount(path.encode(), path.encode(), None, ctypes.c_ulong(MS_BIND | MS_REC), None), f"bind {path}")
        set_read_only(path, False)


def limit_capabilities(unit: Unit) -> None:
    names = [f"CAP_{name}" for name in CAPABILITIES.split()]
    kept = {names.index(name) for name in unit.get("CapabilityBoundingSet", names)}
    if is_on(unit, "PrivateDevices"):
        kept -= {names.index("CAP_MKNOD"), names.index("CAP_SYS_RAWIO")}
    with open("/proc/sys/kernel/cap_last_cap") as last:
        for number in set(range(int(last.read()) + 1)) - kept:
            check(prctl(PR_CAPBSET_DROP, number), "drop a capability")


def system_calls(names: list[str]) -> set[str]:
    """Expands sets such as `@system-service`."""
    sets: dict[str, list[str]] = {}
    for block in subprocess.run(["systemd-analyze", "syscall-filter"], capture_output=True, text=True).stdout.split("\n\n"):
        words = [line.strip() for line in block.splitlines() if line.strip() and "#" not in line]
        if words:
            sets[words[0]] = words[1:]

    def expand(name: str) -> set[str]:
        return set().union(*map(expand, sets[name])) if name.startswith("@") else {name}

    return set().union(*map(expand, ["@default", *names]))


def load_filter(default: int, rules: list[tuple[int, str, int | None]]) -> None:
    """Each rule has an action, a system call, and perhaps the value of its first argument."""
    seccomp = ctypes.CDLL("libseccomp.so.2", use_errno=True)
    seccomp.seccomp_init.restype = ctypes.c_void_p
    context = ctypes.c_void_p(seccomp.seccomp_init(ctypes.c_uint32(default)))
    for action, name, first in rules:
        # Negative for the calls of other architectures.
        if (number := seccomp.seccomp_syscall_resolve_name(name.encode())) >= 0:
            comparison = ctypes.byref(Comparison(0, EQUAL, first or 0, 0))
            added = seccomp.seccomp_rule_add_array(context, ctypes.c_uint32(action), number, first is not None, comparison)
            check(added, f"add a rule for {name}")
    check(seccomp.seccomp_load(context), "filter system calls")


def filter_system_calls(unit: Unit) -> None:
    refused: list[tuple[int, str, int | None]] = []
    if families := {getattr(socket, name) for name in unit.get("RestrictAddressFamilies", [])}:
        refused += [(ERRNO | errno.EAFNOSUPPORT, "socket", it) for it in range(ADDRESS_FAMILIES) if it not in families]
    if is_on(unit, "RestrictNamespaces"):
        refused += [(ERRNO | errno.EPERM, name, None) for name in ("unshare", "setns")]
    allowed = system_calls(unit["SystemCallFilter"]) if "SystemCallFilter" in unit and shutil.which("systemd-analyze") else None
    if refused:
        load_filter(ALLOW, refused)
    if allowed:
        load_filter(KILL_PROCESS, [(ALLOW, name, None) for name in allowed])


def execute(unit: Unit, places: dict[str, str], command: list[str]) -> NoReturn:
    if unit.get("ProtectSystem") == ["strict"]:
        protect_system(unit, places)
    limit_capabilities(unit)
    if is_on(unit, "NoNewPrivileges"):
        check(prctl(PR_SET_NO_NEW_PRIVS, 1), "forbid new privileges")
    if is_on(unit, "MemoryDenyWriteExecute"):
        # Kernels before 6.3 refuse it.
        prctl(PR_SET_MDWE, 1)
    filter_system_calls(unit)
    # Python ignores them, and the command would inherit that.
    for ignored in (signal.SIGPIPE, signal.SIGXFSZ):
        signal.signal(ignored, signal.SIG_DFL)
    variables = dict(word.split("=", 1) for word in unit.get("Environment", []))
    os.execvpe(command[0], command, {**os.environ, **variables, "SYSTEMD_EXEC_PID": str(os.getpid())})


def manage(requests: socket.socket) -> NoReturn:
    """Starts the units of `systemd-run`, until all processes that could ask for one have ended."""
    signal.signal(signal.SIGCHLD, signal.SIG_IGN)
    while (request := socket.recv_fds(requests, 1 << 16, 1))[0]:
        if os.fork() == 0:
            signal.signal(signal.SIGCHLD, signal.SIG_DFL)
            start_transient(json.loads(request[0]), request[1][0])
        os.close(request[1][0])
    os._exit(0)


def start_transient(words: list[str], reply: int) -> NoReturn:
    first = next(at for at, word in enumerate(words) if not word.startswith("--"))
    unit = parse([word.removeprefix("--property=") for word in words[:first] if word.startswith("--property=")])
    if (child := os.fork()) == 0:
        os.close(reply)
        os.setsid()
        execute(unit, {}, words[first:])
    has_failed = unit.get("Type") == ["oneshot"] and os.waitpid(child, 0)[1] != 0
    os.write(reply, b"1" if has_failed else b"0")
    os._exit(0)


def systemd_run(words: list[str]) -> NoReturn:
    reader, writer = os.pipe()
    socket.send_fds(socket.socket(fileno=int(os.environ[MANAGER])), [json.dumps(words).encode()], [writer])
    os.close(writer)
    sys.exit(os.read(reader, 1) != b"0")


def main(words: list[str]) -> NoReturn:
    if words[:1] == ["systemd-run"]:
        systemd_run(words[1:])
    if "--" not in words[1:-1]:
        sys.exit(__doc__)
    end = words.index("--")
    with open(words[0]) as file:
        unit = parse(file.read().splitlines())
    ours, theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
    if os.fork() == 0:
        ours.close()
        manage(theirs)
    ours.set_inheritable(True)
    os.environ |= {MANAGER: str(ours.fileno()), "TEST_UNIT_PYTHON": sys.executable}
    os.environ["PATH"] = f"{os.path.dirname(os.path.abspath(__file__))}/stand-ins:{os.environ['PATH']}"
    execute(unit, dict(word.split("=", 1) for word in words[1:end]), words[end + 1 :])


if __name__ == "__main__":
    main(sys.argv[1:])

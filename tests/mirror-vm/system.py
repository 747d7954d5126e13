"""What all guests of a run share: the kernel, the root disk with the binary under test, and QEMU's accelerator."""

import shutil
import subprocess
import sys
from pathlib import Path

HERE = Path(__file__).resolve().parent
KVM = ["-accel", "kvm", "-cpu", "host"]
EMULATION = ["-accel", "tcg,tb-size=128"]
KVM_PROBE_S = 10
DATA = "/var/lib/longshore"

# Without dependencies, the agent lasts until the end of a shutdown.
AGENT_UNIT = """\
[Unit]
DefaultDependencies=no
After=multi-user.target
[Service]
ExecStart=/usr/bin/python3 -IS /guest/agent.py
OOMScoreAdjust=-1000
LimitMEMLOCK=infinity
"""
# udev needs to know only the disks.
UDEV_TRIGGER = "[Service]\nExecStart=\nExecStart=udevadm trigger --action=add --sysname-match=vd[bc]\n"
# They only make an emulated boot slower.
MASKED_UNITS = """
    getty.target ldconfig.service systemd-hwdb-update.service systemd-sysusers.service systemd-journal-catalog-update.service
    systemd-update-done.service systemd-firstboot.service systemd-random-seed.service systemd-update-utmp.service timers.target
    systemd-update-utmp-runlevel.service systemd-logind.service modprobe@.service systemd-journal-flush.service
    systemd-modules-load.service sys-kernel-tracing.mount sys-kernel-debug.mount dev-hugepages.mount dev-mqueue.mount
    systemd-pstore.service systemd-binfmt.service systemd-repart.service systemd-machine-id-commit.service
    systemd-tmpfiles-setup-dev.service systemd-tmpfiles-setup.service systemd-sysctl.service systemd-remount-fs.service
    sys-kernel-config.mount e2scrub_reap.service systemd-user-sessions.service systemd-network-generator.service
""".split()  # noqa: SIM905


class System:
    def __init__(self, longshore, work, may_use_kvm):
        prepared = subprocess.run([HERE / "debian.sh"], stdout=subprocess.PIPE, text=True)
        if prepared.returncode:
            sys.exit(prepared.returncode)
        self.debian = Path(prepared.stdout.strip())
        self.work = work
        self.root_disk = work / "root.disk"
        self.make_root_disk(longshore)

        self.accelerator = KVM if may_use_kvm and self.has_kvm() else EMULATION
        if self.accelerator == EMULATION:
            print("skipped: KVM; the guests are emulated, so times are longer than on a host", flush=True)

    def qemu(self, accelerator):
        machine = ["-smp", "1", "-nodefaults", "-display", "none", "-no-reboot", "-kernel", self.debian / "vmlinuz"]
        # If the test is killed, so is the guest.
        return ["setpriv", "--pdeathsig=KILL", "qemu-system-x86_64", *accelerator, *machine]

    def has_kvm(self):
        """Inside some virtual machines, /dev/kvm opens and the guest never runs. This kernel ends for lack of a disk."""
        command = [*self.qemu(KVM), "-m", "256", "-serial", "stdio", "-append", "console=ttyS0 quiet panic=-1"]
        try:
            ended = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, timeout=KVM_PROBE_S)
        except subprocess.TimeoutExpired:
            return False
        return b"Unable to mount root fs" in ended.stdout

    def make_root_disk(self, longshore):
        root = self.work / "root"
        subprocess.run(["cp", "--archive", self.debian / "root", root], check=True)
        shutil.copy(longshore, root / "usr/bin/longshore")
        shutil.copytree(HERE / "guest", root / "guest")
        (root / "etc/fstab").write_text(f"/dev/vdb {DATA} ext4 noinit_itable\n/dev/vdc none swap sw\n")

        units = root / "etc/systemd/system"
        (units / "graphical.target.wants").mkdir(parents=True)
        (units / "agent.service").write_text(AGENT_UNIT)
        (units / "graphical.target.wants/agent.service").symlink_to("../agent.service")
        for unit in MASKED_UNITS:
            (units / unit).symlink_to("/dev/null")
        (units / "systemd-udev-trigger.service.d").mkdir()
        (units / "systemd-udev-trigger.service.d/disks.conf").write_text(UDEV_TRIGGER)
        for generator in (root / "lib/systemd/system-generators").iterdir():
            if generator.name != "systemd-fstab-generator":
                generator.unlink()

        megabytes = 300 + (longshore.stat().st_size >> 19)
        options = ["-q", "-O", "^has_journal", "-d", root]
        subprocess.run(["mkfs.ext4", *options, self.root_disk, f"{megabytes}M"], check=True, stdout=subprocess.DEVNULL)
        shutil.rmtree(root)

#!/usr/bin/env bash
# Prints a folder with Debian 12's kernel, an initramfs, and the files of a small system. The packages are unpacked into the cache
# folder, not installed. Exits with 77 if the machine cannot have them.
set -euo pipefail
cd "$(dirname "$0")/../.."
source scripts/lib/steps.sh
source scripts/lib/debian.sh

readonly SKIPPED=77
readonly PACKAGES=(base-files busybox-static coreutils dash diffutils e2fsprogs kmod libgcc-s1 mount python3 socat systemd udev util-linux)
# In the order in which they load.
readonly MODULES=(virtio virtio_ring virtio_pci_legacy_dev virtio_pci_modern_dev virtio_pci virtio_blk virtio_console failover
    net_failover virtio_net loop fuse)

download() {
    local kernel
    prepare_private_apt "$1" bookworm || return
    private_apt "$1" install --download-only --yes "${PACKAGES[@]}" || return
    kernel="$(APT_CONFIG="$1/apt.conf" apt-cache depends linux-image-cloud-amd64 | awk '$1 == "Depends:" { print $2 }')"
    (cd "$1" && private_apt "$1" download "$kernel")
}

# Does what the packages' installation scripts would.
unpack_system() {
    local package
    mkdir -p root/usr/{bin,sbin,lib,lib64}
    ln -s usr/{bin,sbin,lib,lib64} root
    for package in apt/cache/archives/*.deb; do
        dpkg-deb --fsys-tarfile "$package" | tar --extract --keep-directory-symlink --directory root
    done
    rm -rf root/usr/share/{doc,locale,man}
    echo 'root:x:0:0::/root:/bin/sh' >root/etc/passwd
    echo 'root:x:0:' >root/etc/group
    chroot root systemd-sysusers
    chroot root systemd-machine-id-setup
    chroot root python3 -m compileall -q /usr/lib/python3.11
}

pack_initramfs() {
    local module
    dpkg-deb --extract apt/linux-image-*.deb kernel
    cp kernel/boot/vmlinuz-* vmlinuz
    mkdir -p initramfs/{dev,root}
    cp root/bin/busybox initramfs
    for module in "${MODULES[@]}"; do
        cp "$(find kernel -name "$module.ko")" initramfs
    done
    cat >initramfs/init <<INIT
#!/busybox sh
for module in ${MODULES[*]}; do /busybox insmod /\$module.ko; done
/busybox mount -t devtmpfs dev /dev
/busybox mount -t ext4 /dev/vda /root
exec /busybox switch_root /root /lib/systemd/systemd
INIT
    chmod +x initramfs/init
    (cd initramfs && find . | ./busybox cpio -o -H newc) >initrd
}

build() {
    install_missing qemu-system-x86_64=qemu-system-x86 mkfs.ext4=e2fsprogs || { skip "guests; they need $missing" && exit $SKIPPED; }
    [[ ! -e "$folder/complete" ]] || return 0
    say "    unpacking Debian 12 into $folder"
    rm -rf "$folder"
    mkdir -p "$folder"
    download "$folder/apt" >"$folder/log" 2>&1 || { tail -n 5 "$folder/log" && skip "guests; they need Debian's packages" && exit $SKIPPED; }
    cd "$folder"
    unpack_system >>log 2>&1
    pack_initramfs >>log 2>&1
    rm -rf apt kernel initramfs
    touch complete
}

if ! is_root || [[ "$(uname -m)" != x86_64 ]]; then
    skip "guests; they need root on x86-64" >&2
    exit $SKIPPED
fi
folder="$(cache_directory)/mirror-vm-$(cksum <tests/mirror-vm/debian.sh | cut -d ' ' -f 1)"
mkdir -p "${folder%/*}"
exec 9>"$folder.lock"
flock 9
build >&2
echo "$folder"

# Functions of docker-hosts for the modern engine: Docker Engine and containerd from Debian unstable, unpacked into the cache.
# Source this file.
# shellcheck shell=bash

# shellcheck source=scripts/lib/debian.sh
source "$(dirname "${BASH_SOURCE[0]}")/debian.sh"

modern_programs() { printf '%s/modern-engine' "$(cache_directory)"; }
have_modern_engine() { [[ -x "$(modern_programs)/dockerd" ]]; }

# Downloads the modern engine unless it is in the cache. If that fails, prints why and fails.
install_modern_engine() (
    ! have_modern_engine || return 0
    mkdir -p "$(cache_directory)" || return 1
    exec 8>"$(modern_programs).lock"
    flock 8
    ! have_modern_engine || return 0
    note "Downloading Docker Engine from Debian unstable ..."
    work="$(mktemp -d "$(modern_programs).XXXX")" || return 1
    trap 'rm -rf "$work"' EXIT
    unpack_modern_engine "$work" >"$work/log" 2>&1 || { tail -n 5 "$work/log" >&2 && return 1; }
    mv -T "$work/bin" "$(modern_programs)"
)

# unpack_modern_engine FOLDER: puts the programs into FOLDER/bin. The machine's own runc stays in use, because the one of unstable
# needs a newer C library than Debian 12 has.
unpack_modern_engine() {
    local package
    prepare_private_apt "$1/apt" sid && cd "$1" && private_apt "$1/apt" download docker.io containerd || return 1
    for package in ./*.deb; do dpkg-deb --extract "$package" root || return 1; done
    mkdir bin && mv root/usr/sbin/{dockerd,docker-proxy} root/usr/bin/{containerd,containerd-shim-runc-v2} bin/ &&
        bin/dockerd --version && bin/containerd --version
}

# start_containerd FOLDER [PREFIX...]: starts the containerd of the modern engine in FOLDER, through the command PREFIX. dockerd
# would prefer a containerd that the machine runs, and leave its images there.
start_containerd() {
    local base="$1" state="$1/exec/containerd"
    shift
    mkdir -p "$state"
    rm -f "$state/containerd.sock"
    cat >"$state/containerd.toml" <<CONFIG
version = 3
root = "$base/data/containerd/daemon"
state = "$state/daemon"
imports = []
disabled_plugins = [
  "io.containerd.grpc.v1.cri", "io.containerd.cri.v1.images", "io.containerd.cri.v1.runtime",
  "io.containerd.nri.v1.nri", "io.containerd.internal.v1.opt",
]
[grpc]
address = "$state/containerd.sock"
CONFIG
    PATH="$(modern_programs):$PATH" setsid "$@" containerd --config "$state/containerd.toml" </dev/null >>"$base/log" 2>&1 9>&- &
    wait_until 30 test -S "$state/containerd.sock"
}

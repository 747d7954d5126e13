#!/bin/sh
# Installs the binary and the systemd units that are beside this file. `longshore launch --hosts` runs it too.
set -eu

usage() {
    cat <<'USAGE'
Usage: install.sh [--ignore-engine] [--root DIR]

Checks this host, then installs /usr/local/bin/longshore and two units in /etc/systemd/system.
It also upgrades: a running node is restarted, and its containers keep running.

  --ignore-engine   only warn if Docker Engine is missing, stopped or too old
  --root DIR        install below DIR, as for a machine image, and leave systemd alone
USAGE
}

# fail MESSAGE HINT [EXIT_CODE]
fail() {
    printf 'error: %s\nhint: %s\n' "$1" "$2" >&2
    exit "${3:-1}"
}

# is_older VERSION VERSION
is_older() { [ "$(printf '%s\n' "$1" "$2" | sort -t . -k 1,1n -k 2,2n | head -n 1)" != "$2" ]; }

check_files() {
    for name in longshore $UNITS; do
        [ -f "$here/$name" ] || fail "$here/$name is missing" "unpack the whole archive, and run the install.sh in it"
    done
}

check_architecture() {
    # e_machine in the ELF header.
    case "$(od -A n -t u1 -j 18 -N 1 "$here/longshore" | tr -d ' ')" in
        62) platform='Linux x86_64' ;;
        183) platform='Linux aarch64' ;;
        *) return 0 ;;
    esac
    [ "$(uname -sm)" = "$platform" ] ||
        fail "this binary is for $platform, and this host is $(uname -sm)" "take the archive for this host, or build longshore on it"
}

check_c_library() {
    needed="$(head -c 1000000 "$here/longshore" | tr '\0' '\n' | sed -n 's/^GLIBC_2\.\([0-9]*\)$/\1/p' | sort -n | tail -n 1)"
    [ -n "$needed" ] || return 0
    found="$(getconf GNU_LIBC_VERSION 2>/dev/null)" ||
        fail "this binary needs glibc 2.$needed, and this host has another C library" "build longshore on this host"
    if is_older "${found#glibc }" "2.$needed"; then
        fail "this binary needs glibc 2.$needed, and this host has $found" "upgrade the system, or build longshore on it"
    fi
}

check_engine() {
    if ! command -v docker >/dev/null; then
        problem="Docker is not installed" remedy="install Docker Engine $ENGINE_MIN or later"
    elif ! engine="$(timeout 20 docker version --format '{{.Server.Version}}' 2>/dev/null)"; then
        problem="Docker Engine does not answer" remedy="start it with \`systemctl enable --now docker\`"
    elif is_older "$engine" "$ENGINE_MIN"; then
        problem="Docker Engine $engine is too old" remedy="upgrade it to $ENGINE_MIN or later"
    else
        return 0
    fi
    [ "$ignores_engine" = yes ] || fail "$problem" "$remedy, or pass --ignore-engine"
    echo "warning: $problem, so this host runs no containers; $remedy"
}

# The binary is tried in its new folder, since /tmp may forbid programs.
install_files() {
    mkdir -p "$root$FOLDER" "$root/etc/systemd/system"
    staged="$root$FOLDER/.longshore"
    trap 'rm -f "$staged"' EXIT
    install -m 755 "$here/longshore" "$staged"
    version="$("$staged" version 2>&1)" || fail "this binary does not run here: $version" "copy the archive again, or build longshore here"
    mv "$staged" "$root$FOLDER/longshore"
    for name in $UNITS; do
        sed "s|/usr/bin/longshore|$FOLDER/longshore|" "$here/$name" >"$root/etc/systemd/system/$name"
    done
    # needrestart would take a mirrored volume away from its containers after an upgrade.
    if [ -d "$root/etc/needrestart/conf.d" ]; then
        # shellcheck disable=SC2016 # Perl's variable.
        echo '$nrconf{override_rc}{qr(^longshore-mirror-)} = 0;' >"$root/etc/needrestart/conf.d/longshore.conf"
    fi
    echo "$(echo "$version" | head -n 1) is installed as $root$FOLDER/longshore"
}

activate() {
    [ ! -e /usr/bin/longshore ] || echo "warning: it takes the place of /usr/bin/longshore; upgrades of that package have no effect"
    (PATH=/usr/sbin:/sbin:/usr/bin:/bin && command -v mkfs.ext4 >/dev/null) ||
        echo "warning: mkfs.ext4 is missing, so this host cannot mirror volumes; install the package e2fsprogs"
    if [ ! -d /run/systemd/system ]; then
        echo "systemd does not run here. After \`longshore init\` or \`join\`, have your service manager run \`longshore serve\` and \`longshore guard\`."
        return 0
    fi
    systemctl daemon-reload
    systemctl try-restart longshore-guard.service longshore.service
    [ -e /var/lib/longshore/identity.json ] ||
        echo "Next: \`longshore init --service\` on the first host. It prints the command for the others."
}

readonly FOLDER=/usr/local/bin UNITS='longshore.service longshore-guard.service' ENGINE_MIN=20.10
export LC_ALL=C
umask 022
here="$(dirname -- "$0")" root='' ignores_engine=no
while [ $# -gt 0 ]; do
    case "$1" in
        -h | --help) usage && exit 0 ;;
        --ignore-engine) ignores_engine=yes ;;
        --root)
            [ -n "${2:-}" ] || fail "--root needs a folder" "see $0 --help" 2
            root="$2"
            shift
            ;;
        *) fail "there is no option $1" "see $0 --help" 2 ;;
    esac
    shift
done

check_files
check_architecture
check_c_library
[ -n "$root" ] || [ "$(id -u)" = 0 ] || fail "only root can install longshore" "sudo $0"
check_engine
install_files
[ -n "$root" ] || activate

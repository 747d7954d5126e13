# The parts of a power cut, for scripts/docker-hosts: a host's processes, its FUSE connections and its lossy disk.
# shellcheck shell=bash
# shellcheck disable=SC2154 # docker-hosts sets $dir and $here.

readonly FUSE_CONNECTIONS=/sys/fs/fuse/connections

# host_pids HOST: prints the processes in the host's network namespace, and their descendants, such as containers.
host_pids() {
    local pids=() at list children
    has_bridges || return 0
    mapfile -t pids < <(ip netns pids "$(network_of "$1")" 2>/dev/null)
    for ((at = 0; at < ${#pids[@]}; at++)); do
        echo "${pids[at]}"
        for list in "/proc/${pids[at]}"/task/*/children; do
            children=()
            { read -ra children <"$list"; } 2>/dev/null || true
            pids+=("${children[@]}")
        done
    done | sort -un
}

# host_threads HOST: also finds what is left of a killed process, which `ip netns pids` omits once its first thread has ended.
host_threads() {
    local inode
    has_bridges && inode="$(stat --format %i "/run/netns/$(network_of "$1")" 2>/dev/null)" || return 0
    { find /proc/[0-9]*/task/*/ns/net -lname "net:?$inode?" 2>/dev/null || true; } | cut -d / -f 5
}

kill_processes() {
    # shellcheck disable=SC2046 # A list of pids.
    kill -KILL $(host_pids "$1") 2>/dev/null || true
}

# served_connections HOST: prints the numbers of the FUSE connections whose /dev/fuse a process of the host has open.
served_connections() {
    local folders descriptor
    mapfile -t folders < <({ host_pids "$1" && host_threads "$1"; } | sed 's|.*|/proc/&/fd|')
    ((${#folders[@]})) || return 0
    # Only the links are read. A `stat` of an open file could wait for a FUSE server.
    { find "${folders[@]}" -lname /dev/fuse 2>/dev/null || true; } | while read -r descriptor; do
        grep -soP '^fuse_connection:\s*\K\d+' "${descriptor/\/fd\///fdinfo/}" || connections_mounted_below "$dir/$1"
    done | sort -un
}

# Before Linux 6.16, a descriptor does not name its connection. The mounts in the host's folder stand in for that.
connections_mounted_below() {
    awk -v below="$1/" 'index($5, below) == 1 && / - fuse[. ]/ { sub(/^0:/, "", $3); print $3 }' /proc/self/mountinfo
}

# with_fuse_aborted HOST COMMAND...: runs the command, and then aborts the connections that the host served before it.
# A process that waits for a FUSE request survives SIGKILL, even if it is the server.
with_fuse_aborted() {
    local connection switch switches=()
    for connection in $(served_connections "$1"); do
        mountpoint --quiet "$FUSE_CONNECTIONS" || mount -t fusectl fusectl "$FUSE_CONNECTIONS"
        # Opened before the command: once a connection has ended, its number may go to somebody else's.
        if { exec {switch}>"$FUSE_CONNECTIONS/$connection/abort"; } 2>/dev/null; then switches+=("$switch"); fi
    done
    "${@:2}"
    for switch in "${switches[@]}"; do
        echo 1 >&"$switch"
        exec {switch}>&-
    done
}

has_lossy_disk() { [[ -d "$dir/$1.lossy" ]]; }

# lossy_disk COMMAND HOST [OPTION...]
lossy_disk() { /usr/bin/python3 -IS "$here/../tests/harness/lossy_disk.py" "$1" "$dir/$2.lossy" "${@:3}" 9>&-; }

freeze_disk() { ! has_lossy_disk "$1" || lossy_disk freeze "$1"; }

cut_disk() {
    local lost
    has_lossy_disk "$1" || return 0
    lost="$(lossy_disk cut "$1")"
    ((lost == 0)) || note "The disk of $1 has lost $lost blocks."
}

power_on_disk() {
    if ! has_lossy_disk "$1" || is_mounted "$dir/$1"; then return 0; fi
    lossy_disk on "$1"
    share_mounts "$1"
    # A real host has these files in /run.
    rm -rf --one-file-system "$dir/$1/exec" "$dir/$1/process"
}

# share_mounts HOST: as systemd does. So a node in its unit's namespace sees the mirrored images that are mounted later.
share_mounts() { mount --make-shared "$dir/$1"; }

# Unlike `mountpoint`, this does not touch the file system, which may be frozen.
is_mounted() { grep -qF " $1 " /proc/mounts; }

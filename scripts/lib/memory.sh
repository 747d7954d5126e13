# Finds out how much memory a build may use. Source this file.
# shellcheck shell=bash

# cgroup_limits ROOT: prints the memory limits of this process's control group and of its ancestors, in bytes or as `max`.
cgroup_limits() {
    local controllers group file
    [[ -r "$1/proc/self/cgroup" ]] || return 0
    while IFS=: read -r _ controllers group; do
        # Version 2 names no controller.
        [[ -z "$controllers" || "$controllers" == memory ]] || continue
        while true; do
            for file in "$1/sys/fs/cgroup/$controllers$group"/memory.{max,high,limit_in_bytes}; do
                [[ ! -r "$file" ]] || cat "$file"
            done
            [[ "$group" == */* ]] || break
            group="${group%/*}"
        done
    done <"$1/proc/self/cgroup"
}

# available_mib ROOT: prints the machine's available memory, or a lower limit of a control group. ROOT contains proc and sys.
available_mib() {
    local mib bytes
    mib="$(awk '$1 == "MemAvailable:" { print int($2 / 1024) }' "$1/proc/meminfo")"
    for bytes in $(cgroup_limits "$1"); do
        if [[ "$bytes" != max ]] && ((bytes >> 20 < mib)); then mib=$((bytes >> 20)); fi
    done
    echo "$mib"
}

# jobs_that_fit CORES AVAILABLE_MIB FIRST_JOB_MIB FURTHER_JOB_MIB: prints a number from 1 to CORES.
jobs_that_fit() {
    local jobs=$((1 + ($2 - $3) / $4))
    ((jobs <= $1)) || jobs="$1"
    ((jobs >= 1)) || jobs=1
    echo "$jobs"
}

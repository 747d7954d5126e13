# Shell functions shared by the scripts. Source this file; it only defines functions.
# shellcheck shell=bash

# Messages go to stderr, so that programs can parse stdout.
note() { printf '%s\n' "$*" >&2; }
warn() { printf 'warning: %s\n' "$*" >&2; }
die() {
    printf 'error: %s\n' "$*" >&2
    exit 1
}
usage_error() {
    printf 'error: %s\nSee %s --help.\n' "$*" "$0" >&2
    exit 2
}

have() { command -v "$1" >/dev/null 2>&1; }
is_root() { [[ "$(id -u)" == 0 ]]; }

# require_value OPTION ARGUMENTS_LEFT: exits with an error if OPTION is the last argument and so has no value.
require_value() {
    [[ "$2" -ge 2 ]] || usage_error "$1 needs a value"
}

# require_number NAME VALUE MIN MAX
require_number() {
    [[ "$2" =~ ^[0-9]{1,9}$ ]] || usage_error "$1 must be a number, not '$2'"
    ((10#$2 >= $3 && 10#$2 <= $4)) || usage_error "$1 must be between $3 and $4, not $2"
}

# wait_until SECONDS COMMAND...: repeats the command until it succeeds. Fails after SECONDS.
wait_until() {
    local deadline=$((SECONDS + $1))
    shift
    until "$@"; do
        ((SECONDS < deadline)) || return 1
        sleep 0.05
    done
}

# Processes are identified by pid and start time, so that a process that reuses a recorded pid is never signalled.

# process_start_time PID: prints the start time in clock ticks since boot, field 22 of /proc/PID/stat. Fails if there is no such
# process or it is a zombie.
process_start_time() {
    local stat
    # `$(<file)` would not work: with `set -e`, bash 5.2 exits if the file does not exist.
    { read -r stat <"/proc/$1/stat"; } 2>/dev/null || return 1
    # Field 2, the name, may contain spaces and parentheses.
    stat="${stat##*) }"
    # shellcheck disable=SC2086 # splitting into fields is the point
    set -- $stat
    [[ "$1" != Z ]] || return 1
    printf '%s' "${20}"
}

# record_process FILE PID: writes pid and start time to FILE. Fails if there is no such process.
record_process() {
    local started
    started="$(process_start_time "$2")" || return 1
    printf '%s %s\n' "$2" "$started" >"$1"
}

# recorded_pid FILE: prints the pid of the recorded process. Fails if that is not running any more.
recorded_pid() {
    local pid started now
    { read -r pid started <"$1"; } 2>/dev/null || return 1
    now="$(process_start_time "$pid")" || return 1
    [[ "$now" == "$started" ]] || return 1
    printf '%s' "$pid"
}

process_gone() { ! recorded_pid "$1" >/dev/null; }

# stop_recorded FILE SECONDS: stops the recorded process with SIGTERM, also if it is frozen, and kills it after SECONDS.
stop_recorded() {
    local pid
    if pid="$(recorded_pid "$1")"; then
        kill -TERM "$pid" 2>/dev/null || true
        kill -CONT "$pid" 2>/dev/null || true
        if ! wait_until "$2" process_gone "$1"; then
            warn "process $pid did not exit within $2 s; killing it"
            kill -KILL "$pid" 2>/dev/null || true
            wait_until 5 process_gone "$1" || warn "process $pid cannot be killed"
        fi
    fi
    rm -f "$1"
}

# port_open PORT [ADDRESS]: whether a TCP connection succeeds; ADDRESS defaults to 127.0.0.1.
port_open() { (exec 3<>"/dev/tcp/${2:-127.0.0.1}/$1") 2>/dev/null; }

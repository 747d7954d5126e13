# The tools and functions for the tables of `scripts/soak` and `scripts/bench`. rows.py sources this file before each line.
# A line also has $SEED, and $SCRATCH, a folder that ends with its row.
# shellcheck shell=bash
source scripts/lib/steps.sh
source scripts/lib/test-tools.sh
source scripts/lib/web-frameworks.sh

export PYTHONPATH="$PWD/tests/harness" PYTHONDONTWRITEBYTECODE=1 PYTHONUNBUFFERED=1
# A test that lacks a tool must fail.
unset LONGSHORE_TEST_WITHOUT LONGSHORE_TEST_SKIPS
[[ "$ROWS_BUILD" != dist ]] || export LONGSHORE_MEASURE="${LONGSHORE_MEASURE:-1}"

# ---- tools ---------------------------------------------------------------------------------------------------------

prepare() { "tool_$1" || die "cannot set up $1${missing:+; it needs $missing}"; }

# program VARIABLE PACKAGE NAME: builds a program and exports its path, unless the variable already names one.
program() {
    if [[ -n "${!1:-}" ]]; then
        [[ -f "${!1}" && -x "${!1}" ]] || die "$1=${!1} is not a program"
        return
    fi
    if [[ "$ROWS_BUILD" != testing ]]; then
        # One package in each call: cargo would give the node the features that the simulator asks for.
        cargo build --profile "$ROWS_BUILD" --package "$2" --bin "$3" || return
    else
        scripts/lib/cargo-for-tests build --bins || return
    fi
    export "$1=$(target_directory)/$ROWS_BUILD/$3"
}

tool_node() { program LONGSHORE_BIN longshore-node longshore; }
tool_quick_node() { ROWS_BUILD=quick program QUICK_NODE longshore-node longshore; }
tool_simulator() { program LONGSHORE_SIM longshore-simulation longshore-sim; }
tool_mutants() { ROWS_BUILD=testing program SIM_WITH_MUTANTS longshore-simulation longshore-sim; }
tool_end_to_end() { tool_node && end_to_end_program --no-run; }
tool_unit_tests() { tool_s3 && scripts/lib/cargo-for-tests test --lib --no-run; }
tool_engines() {
    scripts/docker-hosts install && LONGSHORE_ENGINE=modern scripts/docker-hosts check &&
        install_missing curl=curl nft=nftables openssl=openssl mkfs.ext4=e2fsprogs
}
tool_all_of_the_tests() { install_test_tools && [[ -z "$LONGSHORE_TEST_WITHOUT" ]]; }
tool_browser() { install_browser && install_missing certutil=libnss3-tools; }
tool_caddy() { install_missing caddy=caddy; }
tool_cc() { install_missing cc=build-essential; }
tool_clones() { install_missing mkfs.xfs=xfsprogs mkfs.btrfs=btrfs-progs; }
tool_compose() { install_compose; }
# MariaDB's core packages have no service.
tool_databases() {
    install_missing '/usr/lib/postgresql/*/bin/pg_amcheck=postgresql' /usr/sbin/mariadbd=mariadb-server-core \
        mariadb=mariadb-client-core mkfs.ext4=e2fsprogs /usr/bin/python3=python3
}
tool_etcd() { install_missing etcd=etcd-server && program COMPARE longshore-tests longshore-compare; }
tool_haproxy() { install_missing haproxy=haproxy; }
tool_other_s3() { install_minio && install_rclone; }
tool_prometheus() { install_missing promtool=prometheus; }
tool_proxies() { install_from_conda traefik traefik && install_missing wrk=wrk nginx=nginx haproxy=haproxy caddy=caddy; }
tool_rclone() { install_missing rclone=rclone; }
tool_receivers() { install_missing /usr/lib/python3/dist-packages/aiosmtpd=python3-aiosmtpd tinyproxy=tinyproxy-bin; }
tool_redis() { install_missing redis-server=redis-server redis-benchmark=redis-tools; }
tool_redis_clients() { install_redis_clients; }
tool_redis_frameworks() { install_redis_frameworks; }
tool_restic() { install_missing restic=restic; }
tool_s3() { install_seaweedfs; }
tool_ssh() { install_missing sshd=openssh-server git=git; }
tool_web_clients() { install_web_clients; }
tool_web_frameworks() { install_web_frameworks; }
tool_wrk() { install_missing wrk=wrk; }

# ---- commands ------------------------------------------------------------------------------------------------------

# on_node SCRIPT [ARGUMENT...]: runs a Python script whose first argument is the binary.
on_node() { python3 "$1" "$LONGSHORE_BIN" "${@:2}"; }

# suite FOLDER SUITE [ARGUMENT...]: runs tests/FOLDER/SUITE.py. Only Debian's Python has the web clients;
# SUITE_PYTHON names another.
suite() { "${SUITE_PYTHON:-/usr/bin/python3}" "tests/$1/main.py" "$LONGSHORE_BIN" "${@:2}"; }

# example PACKAGE NAME
example() { cargo run --quiet --release --package "$1" --example "$2"; }

# some_tests COMMAND...: runs Rust tests. Cargo succeeds if a filter selects none, as it does after a test was renamed.
some_tests() {
    "$@" | tee "$SCRATCH/tests" || return
    grep -aq '^test result: ok\. [1-9]' "$SCRATCH/tests" || die "no test was selected by: $*"
}

end_to_end_program() {
    if [[ "$ROWS_BUILD" == dist ]]; then
        cargo test --package longshore-tests --test end_to_end "$@"
    else
        scripts/lib/cargo-for-tests test --test end_to_end "$@"
    fi
}

# end_to_end MODULE::[PREFIX]: runs end-to-end tests, one at a time. `load::` leaves out `access_load::`.
end_to_end() { some_tests end_to_end_program --quiet -- --nocapture --test-threads=1 --skip "_$1" "$1"; }

# Runs the end-to-end tests whose full names are on standard input, one for each core at once.
exact_end_to_end() {
    local names
    mapfile -t names
    ((${#names[@]} > 0)) || die "no end-to-end test was named"
    some_tests end_to_end_program -- --exact "${names[@]}"
}

# unit_tests [FILTER]
unit_tests() { some_tests scripts/lib/cargo-for-tests test --lib --quiet --no-fail-fast -- "$@"; }

# engines COUNT [OPTION...]: starts engines in $SCRATCH/engines for the rest of the line, and sets DOCKER_HOSTS_*.
engines() {
    local exports
    trap 'scripts/docker-hosts down --dir "$SCRATCH/engines"' EXIT
    exports="$(scripts/docker-hosts up "$@" --dir "$SCRATCH/engines" --until-exit-of $$)"
    eval "$exports"
}

# on_three_engines COMMAND...: appends the sockets of three new engines to the command.
on_three_engines() {
    engines 3
    "$@" "$DOCKER_HOSTS_SOCKET_1" "$DOCKER_HOSTS_SOCKET_2" "$DOCKER_HOSTS_SOCKET_3"
}

# in_memory COMMAND...: keeps the data folders in memory if possible, for times that a disk would blur.
in_memory() {
    if [[ -w /dev/shm ]]; then TMPDIR=/dev/shm "$@"; else "$@"; fi
}

describe_machine() {
    say "$(nproc) cores, $(sed -n '/^model name/{s/[^:]*: //p;q}' /proc/cpuinfo), Linux $(uname -r)"
    say "$(rustc --version); files in ${TMPDIR:-/tmp}, on $(df --output=source,fstype "${TMPDIR:-/tmp}" | tail -n 1 | xargs)"
}

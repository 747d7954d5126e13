# The checks of `scripts/test-packages --swaps`: on three hosts, a mirrored project leaves a host that shuts down. They use the
# functions and variables of that script, and the writer of mirror.sh.
# shellcheck shell=bash disable=SC2154,SC2034

# mirror_host NUMBER FIELD: the number of the `home` or the `mirror`, as that host tells it.
mirror_host() { on "$1" longshore project mirror writer --format json | sed -n "s/^  \"$2\": \"host-\(.\)\",$/\1/p"; }

# Whether the project would fail over to its mirror, and no job is under way.
is_ready_to_swap() {
    local project
    read_writer
    project="$(on 1 longshore project inspect writer --format json 2>&1)"
    [[ -e "$work/deployed" && "$project" == *'"guarded": true'* && "$project" != *'"running": true'* ]] &&
        [[ "$(on 1 longshore project mirror writer --format json 2>&1)" == *'"state": "mirrored"'* ]]
}

writer_on() { on "$1" docker ps --quiet --filter name=writer-app; }
has_writer() { [[ -n "$(writer_on "$1")" ]]; }

# file_on NUMBER PATH: in the container on that host.
file_on() { on "$1" docker exec "$(writer_on "$1")" /busybox cat "$2"; }

# expect_writer_on NUMBER WHEN
expect_writer_on() {
    local unsynced
    wait_until "$BOOT_TIMEOUT_S" has_writer "$1" || fail_mirror "host $1 does not run the project $2"
    wait_until "$BOOT_TIMEOUT_S" has_synced $(($(synced_count) + 20)) || fail_mirror "the project does not write $2"
    expect_ledger "$2" file_on "$1" /data/ledger
    expect_ledger "$2, in the folder" file_on "$1" /folder/ledger
    unsynced="$(file_on "$1" /data/unsynced | sort)"
    [[ -z "$(grep -e -last "$work/printed" | cut -d ' ' -f 2 | sort | comm -23 - <(echo "$unsynced"))" ]] ||
        fail_mirror "a write without a sync is lost $2"
}

reboot_the_home() {
    local home mirror began
    home="$(mirror_host 1 home)"
    mirror="$(mirror_host 1 mirror)"
    began=$SECONDS
    shut_down "$home"
    took=$((SECONDS - began))
    # A failover would also get there, but only after its wait.
    [[ "$(mirror_host "$mirror" home)" == "$mirror" ]] || fail_mirror "the project has not moved when its host is off"
    expect_writer_on "$mirror" "while its former home is off"
    boot "$home"
    which="the home; the project has moved from host $home to host $mirror"
}

reboot_all() {
    local host began=$SECONDS
    shut_down 1 2 3
    took=$((SECONDS - began))
    for host in 1 2 3; do boot "$host"; done
    which="all hosts"
}

# test_swaps REBOOTS
test_swaps() {
    local round which took
    start_mirror_fleet 3
    step "A mirrored project on three hosts"
    deploy_writer is_ready_to_swap
    step "Reboots"
    for ((round = 1; round <= $1; round++)); do
        if ((round % 3 == 2)); then reboot_all; else reboot_the_home; fi
        wait_until "$MIRRORED_TIMEOUT_S" is_ready_to_swap || fail_mirror "the project is not mirrored after reboot $round"
        expect_writer_on "$(mirror_host 1 home)" "after reboot $round"
        good "reboot $round, of $which. The shutdown took $took s; all $(synced_count) writes are there"
    done
}

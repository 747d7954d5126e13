# The checks of `scripts/test-packages --mirror`, which has the functions and variables that they use. Host 2 is the project's
# home. Host 1 is its mirror and has the only vote, so the home must work without a quorum while host 1 is off.
# shellcheck shell=bash disable=SC2154,SC2034

readonly MIRRORS=/var/lib/longshore/mirrors
# A comparison reads the whole image.
readonly MIRRORED_TIMEOUT_S=240
# A keeper gives up on its file system after 30 s.
readonly MIRROR_SHUTDOWN_MAX_S=28

# make_mirror_host NUMBER: like `make_host`, with FUSE and loop devices.
make_mirror_host() {
    make_host "$1"
    devices=(--bind /dev/fuse --bind /dev/loop-control)
    # The kernel adds the files of new loop devices only to the machine's own /dev.
    cat >"$work/host-$1/etc/systemd/system/loop-devices.service" <<'UNIT'
[Unit]
Before=longshore.service
[Service]
Type=oneshot
ExecStart=sh -c 'for number in $$(seq 0 255); do mknod -m 600 /dev/loop$$number b 7 $$number; done'
[Install]
WantedBy=multi-user.target
UNIT
    systemctl --quiet --root "$work/host-$1" enable loop-devices
}

# deploy_writer CONDITION...: waits for the condition. The writer prints what it has synced. It also writes while it stops, so its
# volume must outlive it. Its very last line is not synced.
deploy_writer() {
    local folder="$work/host-2/srv/writer"
    mkdir -p "$folder/root"
    cp /bin/busybox "$folder/root"
    install /dev/stdin "$folder/root/write" <<'SCRIPT'
#!/busybox sh
write() {
    for file in /data/ledger /folder/ledger; do
        { echo "$run-$1" >>$file && /busybox sync $file; } || { echo "failed $run-$1" && return; }
    done
    echo "synced $run-$1"
}
trap '/busybox sleep 1; write last; echo "$run-last" >>/data/unsynced; exit' TERM
read -r run </proc/sys/kernel/random/uuid
while :; do
    write $((count += 1))
    /busybox usleep 50000
done
SCRIPT
    tar --create --file "$folder/image.tar" --directory "$folder/root" .
    cat >"$folder/compose.yaml" <<'COMPOSE'
x-longshore: {mirror: true}
services:
  app:
    image: images.invalid/writer:1
    pull_policy: never
    command: /write
    restart: always
    logging: {driver: json-file}
    volumes: ["data:/data", {type: bind, source: ./folder, target: /folder, x-longshore: {data: true}}]
volumes: {data: {}}
COMPOSE
    must 2 docker import /srv/writer/image.tar images.invalid/writer:1
    { must 2 longshore up --file /srv/writer/compose.yaml --on host-2 && touch "$work/deployed"; } &
    wait_until "$MIRRORED_TIMEOUT_S" "$@" || fail_mirror "the project does not become mirrored"
}

# fail_mirror MESSAGE
fail_mirror() {
    local host
    for host in "${!booted[@]}"; do
        journal "$host" --lines 40 --unit 'longshore*' >&2 || true
    done
    die "$1"
}

# journal NUMBER OPTION...: also of a host that is off.
journal() { journalctl --root "$work/host-$1" --no-pager --quiet "${@:2}"; }

copy_on() { basename "$work/host-$1$MIRRORS"/*; }
mirror_unit() { echo "longshore-mirror-$(copy_on "$1").service"; }
main_pid() { on "$1" systemctl show --property MainPID --value "$2"; }
writer_id() { on 2 docker ps --quiet --filter name=writer-app; }
writer_start() { on 2 docker inspect --format '{{.Id}} {{.State.StartedAt}}' "$(writer_id)"; }

# report_has NUMBER TEXT: whether the report of that host's server has this text.
report_has() {
    # shellcheck disable=SC2016 # Perl's variables.
    [[ "$(on "$1" perl -MIO::Socket::UNIX -e '$server = IO::Socket::UNIX->new($ARGV[0]) or exit; print $server qq("look"\n); print <$server>' \
        "$MIRRORS/$(copy_on "$1")/control.sock")" == *"$2"* ]]
}

is_mirrored() { report_has 2 '"progress":{"state":"mirrored"},"trouble":null' && report_has 1 '"in_sync":true'; }

# The conversion replaces the container.
is_converted() { read_writer && [[ -e "$work/deployed" ]] && is_mirrored; }

# Adds to the list of what the writer has printed. A container takes its log with it.
read_writer() {
    { grep -hoE '(synced|failed) [0-9a-f-]{36}-\w+' "$work"/host-*/var/lib/docker/containers/*/*-json.log 2>/dev/null || true; } |
        sort --unique --output "$work/printed" - "$work/printed"
}

synced_count() { read_writer && wc -l <"$work/printed"; }
has_synced() { (($(synced_count) >= $1)); }

# expect_ledger WHEN COMMAND...: the command prints a ledger that has all synced writes.
expect_ledger() {
    local lost
    read_writer
    ! grep failed "$work/printed" || fail_mirror "writes have failed $1"
    "${@:2}" | sort >"$work/found" || fail_mirror "cannot read the ledger $1"
    lost="$(cut -d ' ' -f 2 "$work/printed" | sort | comm -23 - "$work/found" | wc -l)"
    ((lost == 0)) || fail_mirror "$lost synced writes are lost $1"
}

# expect_writing WHEN
expect_writing() {
    wait_until "$BOOT_TIMEOUT_S" has_synced $(($(synced_count) + 20)) || fail_mirror "the project does not write $1"
    expect_ledger "$1" on 2 docker exec "$(writer_id)" /busybox cat /data/ledger
    expect_ledger "$1, in the folder" on 2 docker exec "$(writer_id)" /busybox cat /folder/ledger
}

# expect_mirrored WHEN
expect_mirrored() {
    wait_until "$MIRRORED_TIMEOUT_S" is_mirrored || fail_mirror "the project is not mirrored $1"
    expect_writing "$1"
}

# ledger_in_image NUMBER: of a copy that no process serves. The journal of ext4 is not read, so it must be empty.
ledger_in_image() {
    local image volume
    image="$work/host-$1$MIRRORS/$(copy_on "$1")/image"
    volume="$(<"$work/volume")"
    debugfs -R "cat \"/$volume/ledger\"" "$image" 2>/dev/null
}

comparisons() { journal 2 --unit "$(mirror_unit 2)" --output cat | grep -c 'comparing the image' || true; }

test_mirror_units() {
    local host pid files device
    for host in 1 2; do
        pid="$(main_pid "$host" "$(mirror_unit "$host")")"
        [[ "$(on "$host" readlink "/proc/$pid/ns/mnt")" == "$(on "$host" readlink /proc/1/ns/mnt)" ]] ||
            fail_mirror "the keeper of host $host does not run in the host's mount namespace"
    done
    files="$MIRRORS/$(copy_on 2)/files"
    [[ "$(on 2 findmnt --noheadings --output SOURCE "$files")" == /dev/loop* ]] || fail_mirror "the host lacks the mount $files"
    device="$(on 2 stat --format %d "$files")"
    [[ "$(on 2 docker exec "$(writer_id)" /busybox stat -c %d /data /folder | uniq)" == "$device" ]] ||
        fail_mirror "the container does not use the image"
    on 2 docker volume inspect --format '{{.Options.device}}' "$(on 2 docker volume ls --quiet --filter 'name=writer_data.g')" |
        sed "s|^$files/||" >"$work/volume"
    good "each copy has a unit of its own, and the container uses the mount of the home"
}

# expect_backup WHEN
expect_backup() {
    must 2 longshore point create writer
    [[ -n "$(on 2 longshore point get writer data:/ledger)" ]] || fail_mirror "the backup has no data $1"
}

# Packages the binary as the next patch release: the last digit of the version is raised in its bytes. The compiler may
# have built the server's version into its instructions. Then the node replaces that server once a minute.
make_next_package() {
    local version
    version="$(dpkg-deb --field "$package" Version)"
    next_version="${version%?}$(((${version: -1} + 1) % 10))"
    dpkg-deb --raw-extract "$package" "$work/next"
    LC_ALL=C sed --in-place "s/${version//./\\.}/$next_version/g" "$work/next/usr/bin/longshore" "$work/next/DEBIAN/control"
    dpkg-deb -Znone --build "$work/next" "$work/next.deb" >/dev/null
}

# server_is_installed NUMBER: whether that host's server runs the present file of the program.
server_is_installed() { [[ "$(on "$1" readlink "/proc/$(on "$1" pgrep --full 'longshore mirror server')/exe")" == /usr/bin/longshore ]]; }

test_mirror_restarts() {
    local host before keeper compared
    before="$(writer_start)"
    keeper="$(main_pid 2 "$(mirror_unit 2)")"
    compared="$(comparisons)"
    expect_backup "after the conversion"
    for host in 1 2; do must "$host" systemctl restart longshore longshore-guard; done
    expect_mirrored "after a restart of the nodes"
    # This node's sandbox has got the mount at its start.
    expect_backup "after a restart of the nodes"
    [[ "$(writer_start)" == "$before" ]] || fail_mirror "a restart of the node restarts the container"
    good "the node reads the image for backups, and its restart disturbs no container"

    make_next_package
    for host in 1 2; do
        package="$work/next.deb" install_package "$host"
        wait_until "$BOOT_TIMEOUT_S" server_is_installed "$host" || fail_mirror "host $host keeps its old server"
        expect_mirrored "after the upgrade of host $host"
    done
    for host in 1 2; do install_package "$host"; done
    expect_mirrored "after the way back"
    [[ "$(writer_start)" == "$before" ]] || fail_mirror "an upgrade restarts the container"
    [[ "$(main_pid 2 "$(mirror_unit 2)")" == "$keeper" ]] || fail_mirror "an upgrade restarts the keeper"
    good "an upgrade to $next_version replaces both servers, and no write fails"

    must 2 systemctl restart docker
    expect_mirrored "after a restart of Docker"
    must 2 systemctl stop docker.socket docker containerd
    report_has 2 '"state":"mounted"' || fail_mirror "the image does not outlive Docker"
    must 2 systemctl start docker
    expect_mirrored "after a stop of Docker"
    [[ "$(comparisons)" == "$compared" ]] || fail_mirror "restarts cause a comparison"
    good "the project returns after Docker has restarted or stopped"
}

# Prints what the home's last shutdown has done, in order.
shutdown_steps() {
    journal 2 --output cat --identifier systemd --since "@$1" |
        sed -nE 's/^(Stopping|Stopped) (longshore|docker|longshore-mirror|longshore-proxy)(-[0-9a-f]+)?\.service.*/\1 \2/p
            s/^Unmounting .*-files\.mount.*/systemd unmounts the image/p
            s/^longshore-.*Failed with result.*/&/p' | paste -s -d ,
}

# shut_down_home [NUMBER]: also that host, at the same time. Sets $took.
shut_down_home() {
    local began=$EPOCHSECONDS stops steps
    local order='Stopping longshore,Stopped longshore,Stopping docker,Stopped docker'
    order+=',Stopping longshore-mirror,Stopped longshore-mirror,Stopping longshore-proxy,Stopped longshore-proxy'
    read_writer
    stops="$(grep -c -e -last "$work/printed" || true)"
    shut_down 2 "$@"
    took=$((EPOCHSECONDS - began))

    # systemd reads the list of mounts only a few times a second, so it may try to unmount an image that has ended.
    steps="$(shutdown_steps "$began" | sed -E 's/(Stopped longshore-mirror.*),systemd unmounts the image/\1/')"
    [[ "$steps" == "$order" ]] || fail_mirror "the shutdown has these steps: $steps"
    ((took <= MIRROR_SHUTDOWN_MAX_S)) || fail_mirror "the shutdown has taken $took s"
    expect_ledger "in the home's image after its shutdown" ledger_in_image 2
    (($(grep -c -e -last "$work/printed") == stops + 1)) || fail_mirror "the container cannot write while it stops"
}

# test_mirror_reboots COUNT
test_mirror_reboots() {
    local round compared which took
    for ((round = 1; round <= $1; round++)); do
        compared="$(comparisons)"
        case $((round % 4)) in
            1)
                which="the home"
                shut_down_home
                boot 2
                ;;
            2)
                which="the mirror"
                took=$SECONDS
                shut_down 1
                took=$((SECONDS - took))
                expect_writing "while the mirror is off"
                boot 1
                ;;
            3)
                which="both"
                shut_down_home 1
                boot 2
                boot 1
                ;;
            0)
                which="the home, with its mirror dead"
                kill_system 1
                shut_down_home
                boot 2
                expect_writing "without its mirror and a quorum"
                boot 1
                ;;
        esac
        expect_mirrored "after reboot $round, of $which"
        compared=$(($(comparisons) - compared))
        # A mirror that was away has missed writes, and only the memory of the home knows which.
        ((compared == 0 || round % 4 == 3 || round % 4 == 0)) || fail_mirror "a reboot of $which causes a comparison"
        good "reboot $round, of $which: shutdown $took s, comparisons $compared; all $(synced_count) synced writes are there"
    done
}

test_live_restore() {
    local before compared took
    sed --in-place 's/^{/{"live-restore": true, /' "$work/host-2/etc/docker/daemon.json"
    must 2 systemctl restart docker
    expect_mirrored "with live-restore"
    before="$(writer_start)"
    must 2 systemctl restart docker
    expect_mirrored "after a restart of Docker with live-restore"
    [[ "$(writer_start)" == "$before" ]] || fail_mirror "the container does not outlive Docker"

    compared="$(comparisons)"
    shut_down_home
    boot 2
    expect_mirrored "after a reboot with live-restore"
    [[ "$(comparisons)" == "$compared" ]] || fail_mirror "a reboot with live-restore causes a comparison"
    good "with Docker's live-restore, a shutdown takes $took s, and also stops the container first"
}

test_mirror_removal() {
    local host compared hint
    compared="$(comparisons)"
    must 2 dpkg --remove longshore
    grep -q 'stopping containers whose volumes are mirrored: writer-app' "$work/log" || fail_mirror "the removal names no container"
    hint="$(grep "^    .*$MIRRORS/$(copy_on 2)/image" "$work/log")" || fail_mirror "the removal does not name the image"
    ! on 2 pgrep --list-full --full 'longshore ' || fail_mirror "processes outlive the package"
    ! on 2 grep '/dev/loop[0-9]' /proc/1/mountinfo || fail_mirror "a mount outlives the package"
    must 2 dpkg --purge longshore
    must 1 dpkg --purge longshore
    expect_ledger "in the mirror's image after a purge" ledger_in_image 1
    must 2 sh -c "$hint"
    expect_ledger "in the home's image after a purge" on 2 cat "/mnt/$(<"$work/volume")/ledger"
    must 2 umount /mnt
    good "purging the package stops the project first, and both images have all writes"

    for host in 1 2; do
        install_package "$host"
        must "$host" systemctl start longshore
    done
    expect_mirrored "after a new installation"
    [[ "$(comparisons)" == "$compared" ]] || fail_mirror "a new installation causes a comparison"
    good "the project returns with the package"
}

# start_mirror_fleet HOSTS
start_mirror_fleet() {
    local host
    for ((host = 1; host <= $1; host++)); do
        make_mirror_host "$host"
        boot "$host"
    done
    form_fleet "$1"
    touch "$work/printed"
}

# test_mirror REBOOTS
test_mirror() {
    start_mirror_fleet 2
    step "A mirrored project"
    deploy_writer is_converted
    expect_mirrored "after the deploy"
    test_mirror_units
    step "Restarts and an upgrade while it writes"
    test_mirror_restarts
    step "Reboots"
    test_mirror_reboots "$1"
    test_live_restore
    step "Without the package"
    test_mirror_removal
}

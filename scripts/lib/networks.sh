# Functions of docker-hosts --bridges: one network namespace for each engine, all on one bridge. Source this file.
# shellcheck shell=bash

# The names and addresses contain a number below 1000, which make_bridge has chosen.
# shellcheck disable=SC2154 # docker-hosts sets $dir
network_number() { printf '%s' "$(<"$dir/bridges")"; }
network_bridge() { printf 'lh%s' "$(network_number)"; }
network_of() { printf 'lh%s-%s' "$(network_number)" "${1#host-}"; }
# The first three bytes of the folder's /24 network, 10.200.0.0 to 10.203.231.0.
network_prefix() {
    local number
    number="$(network_number)"
    printf '10.%s.%s' "$((200 + number / 256))" "$((number % 256))"
}
# The address of the machine itself, on which the registry listens.
network_gateway() { printf '%s.1' "$(network_prefix)"; }
network_address() { printf '%s.%s' "$(network_prefix)" "$((10 + ${1#host-}))"; }

# Takes the first free number. Only one caller can create a bridge, so no two folders share a network.
make_bridge() {
    local first step number error
    if has_bridges && ip link show "$(network_bridge)" >/dev/null 2>&1; then return 0; fi
    first="$(cksum <<<"$dir" | cut -d ' ' -f 1)"
    for ((step = 0; step < 1000; step++)); do
        number=$(((first + step) % 1000))
        # Otherwise the bridge borrows the hardware address of a host's link, and changes it when that link goes.
        error="$(ip link add "lh$number" address 02:00:00:00:01:00 type bridge 2>&1)" || continue
        printf '%s' "$number" >"$dir/bridges"
        ip address add "$(network_gateway)/24" dev "lh$number"
        ip link set "lh$number" up
        return 0
    done
    die "cannot create a bridge: $error"
}

# make_network HOST: creates the network namespace of a host, with its address.
make_network() {
    local name server
    name="$(network_of "$1")"
    ! ip netns pids "$name" >/dev/null 2>&1 || return 0
    # The link of a deleted namespace stays for as long as a socket in it does.
    ip link delete "$name" 2>/dev/null || true
    ip netns add "$name"
    # A fixed hardware address, which the other hosts still know when this one returns after `kill`.
    ip link add "$name" type veth peer name eth0 address "$(printf '02:00:00:00:00:%02x' "${1#host-}")" netns "$name"
    ip link set "$name" master "$(network_bridge)" up
    ip -n "$name" link set lo up
    ip -n "$name" address add "$(network_address "$1")/24" dev eth0
    ip -n "$name" link set eth0 up
    ip -n "$name" route add default via "$(network_gateway)"
    # No public name may resolve. BuildKit asks Docker Hub even for a local base image, and would wait for each query to time out.
    awk '$1 == "nameserver" && $2 ~ /^[0-9.]+$/ && $2 !~ /^127\./ { print $2 }' /etc/resolv.conf | while read -r server; do
        ip -n "$name" route replace unreachable "$server"
    done
}

# Removes what make_bridge and make_network have created, if anything.
remove_namespaces() {
    local name
    ip link show "$(network_bridge)" >/dev/null 2>&1 || return 0
    for name in $(ip netns list | cut -d ' ' -f 1 | grep "^lh$(network_number)-"); do ip netns delete "$name"; done
    ip link delete "$(network_bridge)"
}

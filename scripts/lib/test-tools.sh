# Installs what the end-to-end tests need, and tells them in LONGSHORE_TEST_* variables. Source this file, after steps.sh.
# shellcheck shell=bash
source scripts/lib/redis-frameworks.sh

install_test_tools() {
    local without=() reasons missing=''
    if is_root; then
        scripts/docker-hosts install || true
    else
        without+=(root)
        skip "tests that need root"
    fi
    if reasons="$(scripts/docker-hosts check 2>&1)"; then
        good "Docker Engine, a registry, busybox"
    else
        without+=(docker)
        skip "tests that need Docker Engines: $reasons"
    fi
    if LONGSHORE_ENGINE=modern scripts/docker-hosts check 2>/dev/null; then
        good "$("$(cache_directory)/modern-engine/dockerd" --version), with the containerd image store"
    else
        without+=(modern-engine)
        skip "the modern Docker Engine; tests use this machine's dockerd"
    fi
    if install_compose; then
        good "$("$LONGSHORE_TEST_COMPOSE" version)"
    else
        without+=(compose)
        skip "comparisons with Docker Compose; they need $missing"
    fi
    if install_missing mkfs.xfs=xfsprogs mkfs.btrfs=btrfs-progs; then good "XFS, btrfs"; else skip "tests of clones; they need $missing"; fi
    if install_missing nft=nftables; then good "nft"; else skip "a test of the proxy's rules; it needs $missing"; fi
    if install_seaweedfs; then
        good "SeaweedFS, as an S3 server"
    else
        without+=(object-store)
        skip "tests with an S3 server; they need $missing"
    fi
    # Tests make the other images that they need.
    if install_missing curl=curl && scripts/app-images build nginx postgres; then
        good "images from Debian's packages"
    else
        without+=(app-images)
        skip "tests with real applications; they need root, curl and Debian's apt sources"
    fi
    # For tests/harness/unit.py.
    [[ " ${without[*]} " == *" docker "* ]] || install_missing python3=python3 || die "install the missing packages: $missing"
    if install_missing sshd=openssh-server git=git; then
        good "sshd, git"
    else
        without+=(ssh)
        skip "tests over ssh; they need $missing"
    fi
    if install_web_clients; then
        good "pebble, h2load, clients for gRPC and WebSockets"
    else
        without+=(web)
        skip "tests of HTTPS by host name; they need $missing"
    fi
    if install_missing strace=strace; then
        good "strace"
    else
        without+=(strace)
        skip "the test that traces system calls; it needs $missing"
    fi
    if install_missing promtool=prometheus; then
        good "Prometheus"
    else
        without+=(prometheus)
        skip "tests with Prometheus; they need $missing"
    fi
    if install_browser; then
        good "Chromium, Playwright"
    else
        without+=(browser)
        skip "tests of the dashboard; they need $missing"
    fi
    if install_redis_clients; then
        good "redis-benchmark, redis-py, ioredis, phpredis"
    else
        without+=(redis)
        skip "tests with Redis clients; they need $missing"
    fi
    if install_redis_frameworks; then
        good "Valkey, frameworks that use Redis"
    else
        without+=(redis-frameworks)
        skip "tests of the caches of projects; they need $missing"
    fi
    if install_missing '/usr/lib/postgresql/*/bin/pg_amcheck=postgresql' redis-server=redis-server /usr/bin/python3=python3; then
        good "PostgreSQL, redis-server"
    else
        without+=(databases)
        skip "recovery points of databases; they need $missing"
    fi
    if install_missing '/usr/lib/*/faketime/libfaketimeMT.so.1=faketime'; then
        good "faketime"
    else
        without+=(faketime)
        skip "tests with wrong clocks; they need $missing"
    fi
    LONGSHORE_TEST_WITHOUT="$(IFS=,; echo "${without[*]}")"
    export LONGSHORE_TEST_WITHOUT
}

# The compilers with which an amd64 machine builds for arm64. Source this file, after steps.sh.
# shellcheck shell=bash

readonly ARM64_TARGET=aarch64-unknown-linux-gnu

# Sets the variables for `cargo build --target $ARM64_TARGET`. Prefers the Rust that is installed.
use_arm64_compilers() {
    local folder
    export CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_LINKER=aarch64-linux-gnu-gcc
    [[ ! -d "$("${RUSTC:-rustc}" --print target-libdir --target "$ARM64_TARGET")" ]] || return 0

    folder="$(cache_directory)/rust-arm64"
    [[ -x "$folder/rustc" ]] || install_debian_rust "$folder" ||
        die "Rust has no standard library for arm64 here; run \`rustup target add $ARM64_TARGET\`"
    export RUSTC="$folder/rustc"
    note "The installed Rust has no standard library for arm64. Using Debian's $("$RUSTC" --version) in $folder."
}

# install_debian_rust FOLDER: makes FOLDER/rustc. If that fails, prints why and fails.
install_debian_rust() (
    note "Downloading Debian's rustc-web ..."
    # LLVM needs these.
    install_missing '/usr/lib/*/libz3.so.4=libz3-4' '/usr/lib/*/libedit.so.2=libedit2' '/usr/lib/*/libxml2.so.2=libxml2' >&2 || return 1
    mkdir -p "${1%/*}" && download="$(mktemp -d "$1.XXXX")" || return 1
    trap 'rm -rf "$download"' EXIT
    unpack_debian_rust "$download" >"$download/log" 2>&1 || { tail -n 5 "$download/log" >&2 && return 1; }
    mv -T "$download/root" "$1"
)

# unpack_debian_rust FOLDER: unpacks into FOLDER/root the recent Rust that Debian's security updates have for building browsers.
unpack_debian_rust() {
    local apt="$1/apt" libraries package
    prepare_private_apt "$apt" "$(sed -n 's/^VERSION_CODENAME=//p' /etc/os-release)" && cd "$1" || return 1
    # shellcheck disable=SC2016 # apt's own placeholders.
    apt-get indextargets --no-release-info --format 'deb $(REPO_URI) $(RELEASE) $(COMPONENT)' 'Identifier: Packages' |
        grep -e '-security main$' | sort -u >>"$apt/sources.list"
    echo 'APT::Architectures { "amd64"; "arm64"; };' >>"$apt/main.conf"
    private_apt "$apt" update --error-on=any || return 1

    # Their names contain versions.
    mapfile -t libraries < <(private_apt "$apt" install --simulate rustc-web | awk '/^Inst lib(std-rust|llvm)/ { print $2 }')
    private_apt "$apt" download rustc-web libstd-rust-web-dev:arm64 "${libraries[@]}" || return 1
    for package in ./*.deb; do dpkg-deb --extract "$package" root || return 1; done

    install /dev/stdin root/rustc <<'WRAPPER'
#!/bin/sh
LD_LIBRARY_PATH="${0%/*}/usr/lib/x86_64-linux-gnu${LD_LIBRARY_PATH:+:$LD_LIBRARY_PATH}" exec "${0%/*}/usr/bin/rustc" "$@"
WRAPPER
    root/rustc --version
}

# Downloads Debian's packages without installing them, and without touching the machine's own apt state. Source this file.
# shellcheck shell=bash

# The folder for everything that is downloaded or built once.
cache_directory() { printf '%s/longshore' "${XDG_CACHE_HOME:-$HOME/.cache}"; }

# Prints the address of the Debian mirror that this machine uses. apt reads its sources itself, so both their formats work.
debian_mirror() {
    local codename
    have apt-get || return 1
    codename="$(sed -n 's/^VERSION_CODENAME=//p' /etc/os-release)"
    # shellcheck disable=SC2016 # apt's own placeholders.
    apt-get indextargets --no-release-info --format '$(REPO_URI) $(RELEASE) $(COMPONENT)' 'Identifier: Packages' |
        awk -v codename="$codename" '
            $3 == "main" && ($2 == codename || $2 ~ /^((old)?stable|testing|unstable|sid)$/) && !found++ { print $1 }
            END { exit !found }'
}

# private_apt FOLDER ARGUMENTS...: runs apt-get with the sources and lists in FOLDER, as if no package were installed.
private_apt() {
    local folder="$1"
    shift
    APT_CONFIG="$folder/apt.conf" apt-get "$@" </dev/null
}

# prepare_private_apt FOLDER SUITE: downloads the package list of a suite into FOLDER, which must be an absolute path.
prepare_private_apt() {
    local folder="$1" mirror
    mirror="$(debian_mirror)" || { note "this machine's apt sources name no Debian mirror" && return 1; }
    mkdir -p "$folder/empty" "$folder/lists/partial" "$folder/cache/archives/partial" || return 1
    : >"$folder/status"
    echo "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] $mirror $2 main" >"$folder/sources.list"
    # apt reads the main file after the machine's apt.conf.d, so proxies still apply, and hooks can be cleared.
    echo "Dir::Etc::main \"$folder/main.conf\";" >"$folder/apt.conf"
    cat >"$folder/main.conf" <<CONFIG
#clear APT::Update::Pre-Invoke;
#clear APT::Update::Post-Invoke;
#clear APT::Update::Post-Invoke-Success;
#clear APT::Default-Release;
#clear Acquire::IndexTargets::deb::DEP-11;
Dir::Etc::sourcelist "$folder/sources.list";
Dir::Etc::sourceparts "$folder/empty";
Dir::Etc::preferences "$folder/none";
Dir::Etc::preferencesparts "$folder/empty";
Dir::State::lists "$folder/lists";
Dir::State::status "$folder/status";
Dir::Cache "$folder/cache";
Dir::Cache::pkgcache "pkgcache.bin";
Acquire::Languages "none";
Acquire::GzipIndexes "false";
APT::Install-Recommends "false";
APT::Sandbox::User "$(id -un)";
CONFIG
    private_apt "$folder" update --error-on=any
}

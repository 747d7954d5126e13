# Installs what tests/redis needs. Source this file, after steps.sh.
# shellcheck shell=bash

# Installs Valkey, and the frameworks of docs/guides/redis.md. Sets LONGSHORE_TEST_VALKEY to the server, and LONGSHORE_TEST_FRAMEWORKS to the
# folder of those from PyPI and npm.
install_redis_frameworks() {
    local lists=tests/redis/frameworks folder
    install_redis_clients && install_from_conda valkey valkey-server=9.1 --version valkey-server || return 1
    install_missing /usr/share/php/Symfony/Component/Cache=php-symfony-cache /usr/share/php/Illuminate/Cache=php-illuminate-cache \
        /usr/share/php/Illuminate/Redis=php-illuminate-redis sidekiq=ruby-sidekiq \
        '/usr/share/rubygems-integration/all/gems/activesupport-*=ruby-activesupport' || return 1
    folder="$(cache_directory)/redis-frameworks-$(cat "$lists"/{pypi,npm}.txt | cksum | cut -d ' ' -f 1)"
    if [[ ! -e "$folder/complete" ]]; then
        say "    installing the frameworks that use Redis"
        # shellcheck disable=SC2034 # The caller prints it.
        missing="the packages in $lists/pypi.txt and npm.txt"
        rm -rf "$folder"
        { /usr/bin/python3 -m venv "$folder" && "$folder/bin/pip" install --quiet --requirement "$lists/pypi.txt" &&
            xargs npm install --silent --no-fund --no-audit --ignore-scripts --prefix "$folder" <"$lists/npm.txt"; } >&2 || return 1
        touch "$folder/complete"
    fi
    LONGSHORE_TEST_VALKEY="$(cache_directory)/valkey/bin/valkey-server"
    export LONGSHORE_TEST_VALKEY LONGSHORE_TEST_FRAMEWORKS="$folder"
}

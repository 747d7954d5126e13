"""A project comes from Compose, a pipeline deploys it, and then a team gets users and a policy."""

import pages

from checks import eventually, same, says

HOSTS = 1
FROM_COMPOSE = "docs/guides/from-compose.md"
CI = "docs/guides/ci.md"
SECURITY = "docs/guides/security.md"
PAGES = [FROM_COMPOSE, CI, SECURITY]
INDEX = "/usr/share/nginx/html/index.html"
GREETING = "ready for requests"
# The project of Getting started, with a short wait for each new container.
COMPOSE_FILE = """\
services:
  web:
    image: nginx:1
    restart: always
    ports: ["8080:80"]
    volumes: ["site:/usr/share/nginx/html"]
    deploy: {update_config: {monitor: 1s}}
volumes:
  site:
"""


def until_users_can_connect(reader):
    """The port opens just after the first user was added."""
    reader.until("ss -Hltn 'sport = 7443'", "7443")


def set_up(reader):
    reader.machines.publish("nginx")
    reader.machines.publish_script("library/waiter:1", f"trap exit TERM; echo {GREETING}; sleep 600 & wait")
    reader.write("compose.yaml", COMPOSE_FILE)
    reader.enter(f"docker compose up -d && docker compose exec -T web sh -c 'echo hello >{INDEX}'")
    reader.form_fleet()


def check_take_over_from_compose(reader):
    reader.follow(FROM_COMPOSE)


def check_restart_replaces_the_container_of_a_project_and_keeps_its_data(reader):
    before = reader.enter("longshore ps -q")
    reader.enter("longshore restart shop-web")
    assert reader.enter("longshore ps -q") != before
    same(reader.enter(f"longshore exec shop-web cat {INDEX}"), "hello\n")


def check_restart_starts_a_plain_container_again(reader):
    reader.enter("longshore run --name plain waiter:1 && longshore restart plain --idempotency-key a")
    eventually(lambda: reader.enter("longshore logs plain").count(GREETING) == 2)
    says(reader.enter("longshore op inspect plain", code=2), "longshore ps")


def check_ps_lists_the_project_of_the_folder(reader):
    assert "plain" not in reader.enter("longshore ps")
    for line in ("cd / && longshore ps", "longshore ps --all", "longshore ps --on ash", "longshore ps --format json"):
        says(reader.enter(line), "shop-web", "plain")
    reader.enter("longshore rm --force plain")


def check_down_refuses_the_file_of_a_namesake(reader):
    reader.write("other/shop/compose.yaml", "services: {a: {image: '${UNSET:?}'}}")
    says(reader.enter("longshore down -f other/shop/compose.yaml", code=1), "was deployed from", "longshore down shop")


def check_pipeline(reader):
    hooks = {"longshore up": lambda: until_users_can_connect(reader), "# on a host": reader.exports.clear}
    reader.follow(CI, before=hooks)
    # The workflow's own command, with the token in a variable and from another folder.
    command = pages.block(CI, "yaml").rpartition("run: ")[2]
    variables = 'LONGSHORE_HOST=https://10.0.0.1:7443 LONGSHORE_TOKEN="$(cat ../ci.token)"'
    reader.write("checkout/compose.yaml", COMPOSE_FILE)
    reader.enter(f"cd checkout && {variables} {command}")
    says(reader.enter("longshore access token ls"), " ci ")
    reader.enter("longshore access user rm ci && rm ci.token")


def check_team_in_ten_commands(reader):
    waits = {
        "https://": lambda: until_users_can_connect(reader),
        "audit ls": lambda: reader.until("longshore audit ls", "ci pulled"),
    }
    outputs = reader.follow(f"{SECURITY}#a-team-in-ten-commands", before=waits)
    same(len(outputs), 10)
    reader.enter("longshore down shop")

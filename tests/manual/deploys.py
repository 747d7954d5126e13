"""An owner deploys and updates a project, uses the cache and plain containers, and reads `health` when a host dies."""

import pages
import shop

HOSTS = 3
DEPLOY = "docs/guides/deploy.md"
TROUBLESHOOTING = "docs/guides/troubleshooting.md"
MONITORING = "docs/guides/monitoring.md"
CACHE = "docs/guides/advanced/cache.md"
REDIS_CLIENTS = "docs/guides/advanced/redis-clients.md"
CONTAINERS = "docs/guides/advanced/containers.md"
PAGES = [DEPLOY, TROUBLESHOOTING, MONITORING, CACHE, REDIS_CLIENTS, CONTAINERS]
GREETING = "ready for requests"


def set_up(reader):
    reader.machines.publish("nginx")
    reader.machines.publish_script("library/nginx:1.27", f"trap exit TERM; echo {GREETING}; sleep 600 & wait")
    reader.form_fleet()


def check_cache_and_api(reader):
    reader.follow(CACHE)
    reader.follow(REDIS_CLIENTS)
    reader.follow("docs/reference/api.md")


def check_plain_containers(reader):
    reader.alike = ["ash", "birch", "cedar"]
    reader.awaited_log = GREETING
    reader.follow(CONTAINERS)
    reader.enter("longshore scale web=3 && longshore rm --force web")


def check_deploy_and_update(reader):
    reader.alike = ["ash", "birch"]
    reader.write("compose.yaml", pages.block(DEPLOY, "yaml"))
    reader.write("password.txt", "s3cr3t\n")
    waits = {"longshore ls": lambda: shop.until_backed_up(reader)}
    reader.follow(f"{DEPLOY}#deploy", before=waits)
    for section in ("updates", "published-ports", "secrets"):
        reader.follow(f"{DEPLOY}#{section}")


def check_healthy_fleet(reader):
    shop.until_backed_up(reader, backups=2)
    reader.until("longshore health", "100 of 100")
    reader.follow(TROUBLESHOOTING)
    reader.follow(f"{MONITORING}#the-dashboard")
    reader.follow(f"{MONITORING}#report-a-bug")
    reader.follow(
        f"{MONITORING}#prometheus-and-grafana", before={"metrics config": lambda: reader.enter("mkdir -p /etc/prometheus")}
    )


def check_data_outlives_down(reader):
    reader.follow(f"{DEPLOY}#remove-the-project")
    reader.enter("longshore up && longshore exec web grep hello /usr/share/nginx/html/index.html")


def check_readme(reader):
    reader.awaited_log = "\n"
    reader.follow("README.md#install", left_out=["apt install", "longshore init", "longshore join"])


def check_incident(reader):
    def lose_cedar():
        shop.until_lost(reader, "cedar")
        reader.until("longshore health", "It explains: nodes-away, volume-away\n")

    shop.until_backed_up(reader, backups=3)
    reader.until("longshore health", "100 of 100")
    reader.follow(f"{MONITORING}#health", before={"# cedar is off": lose_cedar})
    reader.until("longshore events", "cedar does not respond")
    reader.follow(f"{MONITORING}#events")

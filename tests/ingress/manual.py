"""The first commands of docs/guides/https.md as they stand, with pebble in place of Let's Encrypt."""

import re

from authority import Authority
from stage import HERE

from checks import same, says
from hosts import SCRIPTS

NAME = "shop.example.com"


def shown(language):
    return re.search(f"```{language}\n(.*?)```", (HERE.parents[1] / "docs/guides/https.md").read_text(), re.DOTALL)[1]


def set_up(stage):
    Authority(stage, 86400).point(NAME, 1)
    image = stage.run(SCRIPTS / "app-images", "push", stage.registry, "nginx").stdout.strip()
    (stage.folder / "compose.yaml").write_text(re.sub("image: .*", f"image: {image}", shown("yaml")))


def check_five_commands_lead_from_a_domain_to_https(stage):
    *commands, curl = (line.split("#")[1].strip() for line in shown("console").splitlines())
    same(len(commands), 4)
    pebble = f"https://{stage.outside}:14000/dir --acme-ca pebble.crt"
    for line in commands:
        printed = stage.type(line.removeprefix("longshore ").replace("letsencrypt", pebble))
    says(printed, NAME)
    stage.serial(NAME)
    says(stage.curl(curl.removeprefix("curl "))[1], "http/2", "server: nginx")

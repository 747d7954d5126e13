"""A fleet as `longshore init` founds it, and small projects with data."""

import json
from typing import ClassVar

from checks import eventually
from image_hosts import ImageHosts

SERVER = "trap 'exit 0' TERM; busybox httpd -f -h /data & wait"


class NewFleet(ImageHosts):
    founding: ClassVar[dict[str, str]] = {}

    def write_file(self, project, settings=None, mounts=("data:/data",), **keys):
        """Returns the path of a compose file. `settings`: its top-level `x-longshore`."""
        app = {
            "image": f"{self.registry}/app:1",
            "restart": "always",
            "command": ["sh", "-c", SERVER],
            "volumes": list(mounts),
            "deploy": {"update_config": {"monitor": "200ms"}},
            **keys,
        }
        document = {"name": project, "services": {"app": app}, "volumes": {"data": {}}}
        if settings is not None:
            document["x-longshore"] = settings
        (self.files / project).mkdir(exist_ok=True)
        (file := self.files / project / "compose.yaml").write_text(json.dumps(document))
        return file

    def deploy(self, project, settings=None, options="", code=0, **keys):
        return self.type(f"up -f {self.write_file(project, settings, **keys)} {options}", code)

    def session(self, project):
        return eventually(lambda: self.view(f"project inspect {project}"))

    def problems(self):
        return {problem["code"]: problem["what"] for problem in self.view("health")["problems"]}


def last_line(printed):
    return printed.splitlines()[-1]

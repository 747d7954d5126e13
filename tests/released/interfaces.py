"""Lists what a checkout offers to operators and scripts, as subjects with their words.

A later version may add subjects and words, and must keep all.
"""

import json
import re
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any

from syntax import Item, fields, variants
from workspace import Definition, Module, Workspace

Entries = Iterator[tuple[str, list[str]]]
Listing = dict[str, set[str]]


def listing(entries: Iterable[tuple[str, Iterable[str]]]) -> Listing:
    merged: Listing = {}
    for subject, words in entries:
        merged.setdefault(subject, set()).update(words)
    return merged


def read(file: Path) -> Listing:
    lines = (line.split(" |") for line in file.read_text().splitlines())
    return listing((subject, words.split()) for subject, words in lines)


def lines(listed: Listing) -> list[str]:
    return [" ".join([subject, "|", *sorted(words)]) for subject, words in sorted(listed.items())]


def without(listed: Listing, known: Listing) -> Listing:
    rest = {subject: words - known.get(subject, set()) for subject, words in listed.items()}
    return {subject: words for subject, words in rest.items() if words or subject not in known}


def reference(root: Path) -> dict[str, str]:
    """The sections of the reference page. 0.1.0 has none, and 0.14.1 and 0.25.0 have it at the top of `docs`."""
    page = root / "docs/reference/commands.md"
    if not page.exists():
        page = root / "docs/reference.md"
    sections = re.split(r"^#+ ", page.read_text(), flags=re.MULTILINE)[1:] if page.exists() else []
    return {section.splitlines()[0].strip("`"): section for section in sections}


def documented_options(section: str) -> Iterator[str]:
    for spelling, meaning in re.findall(r"^\| (`-.*?) \| (.*) \|$", section, re.MULTILINE):
        flags = re.findall(r"`(-[\w-]+)", spelling)
        yield from flags
        if choice := re.search(r": ((?:`[\w-]+`, )+`[\w-]+`)(?: \(default: .*\))?$", meaning):
            yield from (f"{flags[-1]}={value.strip('`')}" for value in choice[1].split(", "))


def declared_commands(path: str, item: Item, module: Module) -> Entries:
    """Commands and options from the attributes of clap."""
    if item.kind == "enum":
        for variant in variants(item):
            name = variant.option("command", "name") or re.sub(r"\B(?=[A-Z])", "-", variant.name).lower()
            is_flattened = variant.option("command", "flatten") is not None
            yield from declared_commands(path if is_flattened else f"{path} {name}", variant, module)
        return

    yield path, []
    for field in fields(item):
        if (long := field.option("arg", "long")) is not None:
            yield path, ["--" + (long or field.name.replace("_", "-"))]
        if (short := field.option("arg", "short")) is not None:
            yield path, ["-" + (short or field.name[0])]
        if field.name == "0" or "command(" in field.attributes:
            inner = module.resolve([word for word in field.rest if word not in ("Box", "Option", "<", ">", "::")])
            assert isinstance(inner, Definition), f"cannot find the arguments of {path}"
            yield from declared_commands(path, inner.item, inner.module)


def commands(workspace: Workspace) -> Entries:
    sections = reference(workspace.root)
    if not sections:
        cli = workspace.crates[workspace.crate].resolve(["cli", "Cli"])
        assert isinstance(cli, Definition)
        yield from declared_commands("longshore", cli.item, cli.module)
        return

    yield "longshore", list(documented_options(sections["Options of all commands"]))
    for title, section in sections.items():
        if title.startswith("longshore "):
            short_form = re.search(r"The same as \[`(.*?)`", section)
            yield title, list(documented_options(sections[f"longshore {short_form[1]}"] if short_form else section))


def settings(root: Path) -> Entries:
    sections = reference(root)
    if not sections:
        for name, variable in re.findall(r'"([a-z_.]+)",\s+"(LONGSHORE_\w+)"', (root / "node/src/config/keys.rs").read_text()):
            yield f"setting {name}", [variable]
        return

    for name, spellings in re.findall(r"^\| `([\w.]+)` (.*?`LONGSHORE_\w+)", sections["Settings"], re.MULTILINE):
        yield f"setting {name}", re.findall(r"`(--[\w-]+|LONGSHORE_\w+)", spellings)
    yield "variables", re.findall(r"^\| `(\w+)`", sections["Variables of the command line"], re.MULTILINE)


def metrics(root: Path) -> Entries:
    for file in root.glob("node/src/metrics/families.rs"):
        for kind, is_core, name in re.findall(r'(\w+) (true|false) "(\w+)"', file.read_text()):
            yield f"metric {name}", [kind.lower(), "core"] if is_core == "true" else [kind.lower()]


def route(method: str, path: str) -> str:
    return f"route {method.upper()} {re.sub(r'{.*?}', '{}', path)}"


def schema_words(schema: dict[str, Any], prefix: str = "") -> Iterator[str]:
    """`field`, `optional_field?` and `=value`."""
    yield from (f"{prefix}={value}" for value in schema.get("enum", []))
    for name, inner in schema.get("properties", {}).items():
        path = f"{prefix}.{name}" if prefix else name
        yield path if name in schema.get("required", []) else f"{path}?"
        yield from schema_words(inner, path)
    for inner in schema.get("oneOf", []) + schema.get("allOf", []):
        yield from schema_words(inner, prefix)


def schema_names(body: object, schemas: dict[str, Any]) -> Iterator[str]:
    """The types of a body, and those that they flatten."""
    for name in re.findall(r"#/components/schemas/(\w+)", json.dumps(body)):
        yield name
        yield from schema_names([part.get("$ref") for part in schemas[name].get("allOf", [])], schemas)


def http_api(root: Path) -> Entries:
    file = root / "node/api/openapi.json"
    if not file.exists():
        # The fields of these releases are checked as those of their Rust types.
        (table,) = root.glob("node/**/src/api/routes.rs")
        sources = "".join(source.read_text() for source in table.parent.rglob("*.rs"))
        constants = dict(re.findall(r'const (\w+): &str = "(/.*)"', sources))
        for path, methods in re.findall(r'\(\s*"?([^\s"(]+)"?,\s+&\[(.*?)\],\s+\|\|', table.read_text()):
            yield from ((route(method, constants.get(path, path)), []) for method in re.findall(r"\w+", methods))
        return

    # The document leaves out the dashboard.
    for subject in root.glob("node/api/src/endpoints/*/mod.rs"):
        yield from ((route("GET", path), []) for path in re.findall(r'GET "(/ui.*?)"', subject.read_text()))

    document = json.loads(file.read_text())
    schemas = document["components"]["schemas"]
    yield from ((f"json {name}", list(schema_words(schema))) for name, schema in schemas.items())
    for path, operations in document["paths"].items():
        for method, operation in operations.items():
            words = [f"{one['in']}:{one['name']}" for one in operation.get("parameters", []) if one["in"] != "path"]
            words += (f"body:{name}" for name in schema_names(operation.get("requestBody"), schemas))
            for status, reply in operation["responses"].items():
                if status.startswith("2"):
                    words += [f"{status}:{name}" for name in schema_names(reply, schemas)] or [status]
            yield route(method, path), words


def interfaces(root: Path) -> Entries:
    yield from settings(root)
    yield from metrics(root)
    yield from http_api(root)


def exports(workspace: Workspace) -> Entries:
    """The client's public paths, each with its public methods."""
    for path, target in workspace.exports.items():
        members = workspace.members(target) if isinstance(target, Definition) else iter(())
        yield path, [member.name for _, member in members]

"""Resolves names in a checkout of this workspace, and finds what its Rust client exports."""

from collections.abc import Iterator
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path

from syntax import Item, Tokens, items, split, text, tokenize

CRATES = {"longshore_client": "node/client", "longshore_api": "node/api", "longshore_node": "node"}


@dataclass(eq=False)
class Definition:
    """An item, with the module in which its names count."""

    item: Item
    module: "Module"


@dataclass
class Import:
    name: str
    path: list[str]
    is_public: bool


def imports(tree: Tokens, prefix: list[str], is_public: bool) -> Iterator[Import]:
    target, *alias = split(tree, "as")
    path = prefix + [word for word in target if word not in ("::", "{")]
    if target[-1] == "{":
        for branch in split(target[-1].inner):
            yield from imports(branch, path, is_public)
    elif path[-1] == "self":
        yield Import(path[-2], path[:-1], is_public)
    else:
        yield Import(alias[0][0] if alias else path[-1], path, is_public)


class Module:
    def __init__(self, workspace: "Workspace", parent: "Module | None", folder: Path, source: Path | Tokens) -> None:
        self.workspace = workspace
        self.parent = parent or self
        self.root: Module = parent.root if parent else self
        self.folder = folder
        self.source = source
        self.names_in_lookup: set[str] = set()

    @cached_property
    def items(self) -> list[Item]:
        return list(items(tokenize(self.source.read_text()) if isinstance(self.source, Path) else self.source))

    @cached_property
    def imports(self) -> list[Import]:
        return [one for item in self.items if item.kind == "use" for one in imports(item.rest, [], item.is_public)]

    @cached_property
    def definitions(self) -> dict[str, Definition]:
        return {item.name: Definition(item, self) for item in self.items if item.name and item.kind != "mod"}

    @cached_property
    def children(self) -> dict[str, "Module"]:
        children = {}
        for item in (item for item in self.items if item.kind == "mod"):
            folder = self.folder / item.name
            file = folder / "mod.rs" if (folder / "mod.rs").exists() else folder.with_suffix(".rs")
            children[item.name] = Module(self.workspace, self, folder, item.body.inner if item.body else file)
        return children

    def descendants(self) -> Iterator["Module"]:
        yield self
        for child in self.children.values():
            yield from child.descendants()

    def lookup(self, name: str) -> "Target | None":
        if known := {"self": self, "super": self.parent, "crate": self.root}.get(name) or self.children.get(name):
            return known
        if name in self.definitions:
            return self.definitions[name]
        # Glob imports form cycles.
        if name in self.names_in_lookup:
            return None
        self.names_in_lookup.add(name)
        found = self.lookup_import(name)
        self.names_in_lookup.remove(name)
        return found

    def lookup_import(self, name: str) -> "Target | None":
        for one in self.imports:
            if one.name == name:
                return self.resolve(one.path)
        if name in CRATES:
            return self.workspace.crates[name]
        for glob in (one for one in self.imports if one.name == "*"):
            source = self.resolve(glob.path[:-1])
            if not isinstance(source, Module):
                continue
            shares_private_names = glob.path[-2] in ("super", "prelude")
            if found := source.lookup(name) if shares_private_names else source.exports.get(name):
                return found
        return None

    def resolve(self, path: list[str]) -> "Target":
        found = self.lookup(path[0]) or path[0]
        for name in path[1:]:
            found = (found.lookup(name) or name) if isinstance(found, Module) else f"{found}::{name}"
        return found

    @cached_property
    def exports(self) -> dict[str, "Target"]:
        found: dict[str, Target] = {}
        for item in self.items:
            if item.is_public and item.name:
                found[item.name] = (self.children if item.kind == "mod" else self.definitions)[item.name]
        for one in (one for one in self.imports if one.is_public):
            source = self.resolve(one.path[:-1] or one.path)
            if isinstance(source, Module) and one.name == "*":
                found |= source.exports
            elif isinstance(source, Module) and source.root != self.root:
                # A private module may have the name of a public function.
                found[one.name] = source.exports.get(one.path[-1], source)
            else:
                found[one.name] = self.resolve(one.path)
        return found

    def public_paths(self, prefix: str) -> Iterator[tuple[str, Definition | str]]:
        for name, target in sorted(self.exports.items()):
            if isinstance(target, Module):
                yield from target.public_paths(f"{prefix}{name}::")
            else:
                yield prefix + name, target


# A string is a path in a crate that is not read.
Target = Module | Definition | str


class Workspace:
    def __init__(self, root: Path) -> None:
        self.root = root
        sources = {name: root / folder / "src" for name, folder in CRATES.items() if (root / folder).exists()}
        self.crates = {name: Module(self, None, folder, folder / "lib.rs") for name, folder in sources.items()}

        # In 0.1.0 the client is a module of the node.
        self.crate = "longshore_client" if "longshore_client" in self.crates else "longshore_node"
        if self.crate == "longshore_node":
            self.exports = dict(self.crates[self.crate].children["api"].public_paths("api::"))
        else:
            self.exports = dict(self.crates[self.crate].public_paths(""))

    @cached_property
    def paths(self) -> dict[Definition, str]:
        """The shortest public path of each exported item."""
        longest_first = sorted(self.exports.items(), key=lambda export: -len(export[0]))
        return {target: path for path, target in longest_first if isinstance(target, Definition)}

    @cached_property
    def impls(self) -> dict[Target, list[Definition]]:
        """The `impl` blocks of each type. A blanket implementation is listed under its trait."""
        found: dict[Target, list[Definition]] = {}
        crates = [crate for name, crate in self.crates.items() if name in (self.crate, "longshore_api")]
        for module in (module for crate in crates for module in crate.descendants()):
            for item in (item for item in module.items if item.kind == "impl"):
                sides = split(split(item.rest[:-1], "where")[0], "for")
                owner = sides[0] if sides[-1] == item.generics[:1] else sides[-1]
                found.setdefault(module.resolve(text(owner).split("<")[0].split("::")), []).append(Definition(item, module))
        return found

    def members(self, owner: Definition) -> Iterator[tuple[Definition, Item]]:
        """The public methods and constants of a type, each with its `impl` block."""
        for block in self.impls.get(owner, []):
            yield from ((block, member) for member in items(block.item.rest[-1].inner) if member.is_public)

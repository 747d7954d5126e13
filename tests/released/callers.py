"""Writes Rust code that uses every public item of a release's client. `checks.rs` has its macros."""

import re
from collections.abc import Iterator
from dataclasses import dataclass

from syntax import Item, Tokens, fields, items, split, text, variants
from workspace import Definition, Module, Workspace

# What 0.14.1 had changed already, so that its callers rely on the new form. docs/guides/upgrades.md lists these.
CHANGED_AFTER_0_1_0 = {"router", "serve", "BuildService", "ApiLimits.shutdown_grace", "Listener.accept"}

UNEXPORTED = "<unexported>"
PATH = re.compile(r"(?<!['\w:])[A-Za-z_]\w*(?:::\w+)*")
DERIVES = {
    "Debug": "Debug",
    "Serialize": "Serialize",
    "Deserialize": "DeserializeOwned",
    "Hash": "std::hash::Hash",
    "thiserror::Error": "std::error::Error",
    "ToSchema": "ToSchema",
}


@dataclass
class Scope:
    """What the names in a signature mean."""

    module: Module
    own_type: str = "Self"
    generics: str = ""


def joined(*parts: str) -> str:
    return ", ".join(part for part in parts if part)


class Callers:
    """`frozen` is the release since which no type grows. Older releases are excused what has grown until then."""

    def __init__(self, release: Workspace, frozen: Workspace) -> None:
        self.release = release
        self.frozen = frozen
        self.is_first_release = release.crate == "longshore_node"
        self.changed = CHANGED_AFTER_0_1_0 if self.is_first_release else set()

    def sections(self) -> dict[str, list[str]]:
        lines: dict[str, list[str]] = {"types": [], "calls": [], "traits": []}
        for path, target in self.release.exports.items():
            if isinstance(target, str) or self.release.paths[target] != path:
                lines["types"].append(f"use {path} as _;")
            elif target.item.name in self.changed:
                continue
            elif target.item.kind == "trait":
                lines["traits"] += self.trait(target)
            elif target.item.kind in ("struct", "enum", "type"):
                lines["types"].append(self.type_(target))
                lines["calls"] += self.members(target)
            else:
                lines["calls"].append(self.call(self.name(target), target.item, Scope(target.module)))
        return lines

    def name(self, definition: Definition) -> str:
        return re.sub(r"^api::(types|client|service)::", "", self.release.paths[definition])

    def spell(self, tokens: Tokens, scope: Scope) -> str:
        """A type or a bound, as a caller writes it; `_` if a caller cannot name it."""

        def public_path(found: re.Match[str]) -> str:
            target = scope.own_type if found[0] == "Self" else scope.module.resolve(found[0].split("::"))
            if not isinstance(target, Definition):
                return re.sub(r"^axum::body(?=::Bytes)", "bytes", str(target)).replace("axum::http::", "hyper::")
            if target in self.release.paths:
                return self.name(target)
            return self.spell(target.item.rest[1:], Scope(target.module)) if target.item.kind == "type" else UNEXPORTED

        source = text(tokens)
        if self.is_first_release:
            # `Client<R>` has lost its parameter for the runtime.
            source = re.sub(r"<R>|^R(: Runtime)?$", "", source)
        spelled = PATH.sub(public_path, source)
        return "_" if UNEXPORTED in spelled else spelled

    def successor(self, definition: Definition) -> Definition:
        """The item in the frozen release, if it is there."""
        found = self.frozen.exports.get(self.release.paths[definition].replace("api::limits::Api", "config::Api"))
        return found if isinstance(found, Definition) else definition

    def type_(self, definition: Definition) -> str:
        item = definition.item
        name = self.name(definition)
        scope = Scope(definition.module, name)
        if self.spell(item.generics, scope):
            return f"use {name} as _;"
        if item.kind == "type":
            return f"const _: fn({name}) -> {self.spell(item.rest[1:], scope)} = |it| it;"

        head = f"{name}: {', '.join(self.implemented_traits(definition))};"
        later = self.successor(definition).item
        if item.kind == "struct":
            return f"structure!({head} {self.shape(item, later, scope)});"
        later_variants = {variant.name: variant for variant in variants(later)}
        shapes = [f"{one.name} {self.shape(one, later_variants.get(one.name, one), scope)}" for one in variants(item)]
        is_open = len(later_variants) > len(shapes) or "non_exhaustive" in item.attributes
        return f"enumeration!({head} {', '.join(shapes)}{'; _' if is_open else ''});"

    def shape(self, item: Item, later: Item, scope: Scope) -> str:
        public = [one for one in fields(item) if one.is_public and f"{item.name}.{one.name}" not in self.changed]
        declared = ", ".join(f"{one.name}: {self.spell(one.rest, scope)}" for one in public)
        is_open = len(list(fields(later))) > len(public) or "non_exhaustive" in item.attributes
        return f"{{{declared}}}{' open' if is_open else ''}"

    def implemented_traits(self, definition: Definition) -> Iterator[str]:
        for derive in definition.item.derives():
            yield DERIVES.get(derive) or str(definition.module.resolve(derive.split("::")))
        for block in self.release.impls.get(definition, []):
            scope = Scope(block.module, self.name(definition))
            if "for" in block.item.rest and not self.spell(block.item.generics, scope):
                trait = self.spell(split(block.item.rest, "for")[0], scope)
                if trait not in ("Drop", "_"):
                    yield trait

    def members(self, owner: Definition) -> Iterator[str]:
        for block, member in self.release.members(owner):
            outer = Scope(block.module)
            scope = Scope(block.module, self.spell(block.item.rest[:-1], outer), self.spell(block.item.generics, outer))
            yield self.call(f"<{scope.own_type}>::{member.name}", member, scope)

    def signature(self, function: Item, scope: Scope) -> tuple[list[str], str]:
        """The types of the arguments and of the result."""
        arguments = []
        for argument in split(function.rest[0].inner):
            if ":" in argument:
                arguments.append(self.spell(split(argument, ":")[1], scope))
            else:
                arguments.append(text(argument).removeprefix("mut ").replace("self", scope.own_type))
        result = [token for token in split(function.rest, "where")[0][2:] if token != "{"]
        return arguments, self.spell(result, scope) or "()"

    def call(self, path: str, item: Item, scope: Scope) -> str:
        if item.kind != "fn":
            return f"compiles!(fn f() {{ let _: &{self.spell(split(item.rest[1:], '=')[0], scope)} = &{path}; }});"

        types, result = self.signature(item, scope)
        arguments = {f"a{index}": type_ for index, type_ in enumerate(types)}
        call = f"{path}({', '.join(arguments)})"
        if item.is_async:
            call = f"sendable({call}).await" if scope.own_type in ("Client", "KeyConnection") else f"{call}.await"

        generics = joined(self.spell(item.generics, scope), scope.generics)
        declared = ", ".join(f"{name}: {type_}" for name, type_ in arguments.items())
        head = f"{'async ' * item.is_async}fn f{f'<{generics}>' if generics else ''}({declared})"
        bounds = "".join(f" where {self.spell(clause, scope)}" for clause in split(item.rest[:-1], "where")[1:])
        if "impl " in result:
            return f"compiles!({head} -> {result}{bounds} {{ {call} }});"
        return f"compiles!({head}{bounds} {{ let _: {result} = {call}; }});"

    def supertraits(self, trait: Definition) -> Iterator[str]:
        for bound in split(trait.item.rest[1:-1], "+"):
            target = trait.module.resolve(text(bound).split("::"))
            if isinstance(target, Definition) and target not in self.release.paths:
                yield from self.supertraits(target)
            else:
                yield self.spell(bound, Scope(trait.module))

    def trait(self, trait: Definition) -> Iterator[str]:
        name = self.name(trait)
        methods = list(items(trait.item.rest[-1].inner))
        # The traits of 0.1.0 were cut differently. Their methods can be called, but not implemented.
        is_recut = self.is_first_release and name.endswith(("Service", "Listener"))
        bound = "FleetService" if is_recut and name.endswith("Service") else name
        for method in methods:
            if f"{trait.item.name}.{method.name}" not in self.changed:
                yield self.call(f"S::{method.name}", method, Scope(trait.module, "S", f"S: {bound}"))
        if is_recut:
            return

        supertraits = list(self.supertraits(trait))
        if trait in self.release.impls:
            later = Callers(self.frozen, self.frozen).supertraits(self.successor(trait))
            added = [one for one in later if one not in supertraits] if name == "FleetService" else []
            yield from (f"implementation!({one} where [Send + Sync + 'static]);" for one in added)
            yield f"compiles!(fn f<S: {' + '.join(supertraits + added)}>(it: &S) -> &dyn {name} {{ it }});"
            yield f"compiles!(fn f<S: {name}>(it: S) -> impl {' + '.join(supertraits)} {{ it }});"
            return
        yield f"implementation!({name} where [{' + '.join(supertraits)}]"
        yield from (f"    {self.stub(method, Scope(trait.module))}" for method in methods if not method.body)
        yield ");"

    def stub(self, method: Item, scope: Scope) -> str:
        types, result = self.signature(method, scope)
        declared = joined(types[0].replace("Self", "self"), *(f"_: {type_}" for type_ in types[1:]))
        return f"{'async ' * method.is_async}fn {method.name}({declared}) -> {result} {{ any() }}"

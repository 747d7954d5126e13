"""Reads the declarations of a Rust file, and expands this workspace's macros that declare public items.

rustdoc would do this too, but needs a build of each release and a nightly compiler.
"""

import re
from collections.abc import Iterator
from dataclasses import dataclass, field

TOKEN = re.compile(
    r"""//[^\n]* | /\*.*?\*/ | b?r(\#*)".*?"\1 | b?"(?:\\.|[^"\\])*" | b?'(?:\\.[^']*|[^'\\])' | '\w+
    | (?:r\#)?\w+ | :: | -> | => | \S""",
    re.VERBOSE | re.DOTALL,
)
CLOSERS = {"(": ")", "[": "]", "{": "}"}


class Token(str):
    """A word or a sign. An opening bracket stands for its whole group."""

    inner: list["Token"]


Tokens = list[Token]


@dataclass
class Item:
    """A declaration, a field or a variant. `rest` follows its name and generics."""

    kind: str
    name: str
    attributes: str
    is_public: bool
    rest: Tokens
    generics: Tokens = field(default_factory=list)
    is_async: bool = False

    @property
    def body(self) -> Token | None:
        return self.rest[-1] if self.rest and self.rest[-1] == "{" else None

    def option(self, attribute: str, name: str) -> str | None:
        """The value in `#[attribute(name = "value")]`; empty if `name` stands alone."""
        pattern = rf"""^{attribute}\((?:.*, )?{name}(?: = ["']?([^"',)]*)|[,)])"""
        found = re.search(pattern, self.attributes, re.MULTILINE)
        return (found[1] or "") if found else None

    def derives(self) -> list[str]:
        return [name for names in re.findall(r"derive\((.*)\)", self.attributes) for name in names.split(", ")]


def tokenize(source: str) -> Tokens:
    stack: list[Tokens] = [[]]
    for found in TOKEN.finditer(source):
        token = Token(found[0])
        if token in CLOSERS.values():
            stack.pop()
        elif not token.startswith(("//", "/*")):
            stack[-1].append(token)
            if token in CLOSERS:
                token.inner = []
                stack.append(token.inner)
    return stack[0]


def text(tokens: Tokens) -> str:
    words = (token + text(token.inner) + CLOSERS[token] if token in CLOSERS else token for token in tokens)
    return re.sub(r" (?=[,;:<>(])|(?<=[<&]) |(?<=::) ", "", " ".join(words)).removesuffix(",")


def split(tokens: Tokens, separator: str = ",") -> list[Tokens]:
    """Splits outside of angle brackets."""
    parts: list[Tokens] = [[]]
    depth = 0
    for token in tokens:
        depth += (token == "<") - (token == ">")
        if token == separator and depth == 0:
            parts.append([])
        else:
            parts[-1].append(token)
    return [part for part in parts if part]


def take_head(tokens: Tokens) -> tuple[str, bool]:
    """Removes attributes and visibility. Returns the attributes, one on each line, and whether it was `pub`."""
    attributes = ""
    while tokens and tokens[0] == "#":
        end = tokens.index(Token("["))
        attributes += text(tokens[end].inner) + "\n"
        del tokens[: end + 1]
    if tokens[:1] != ["pub"]:
        return attributes, False
    is_restricted = tokens[1] == "("
    del tokens[: 1 + is_restricted]
    return attributes, not is_restricted


def take_generics(tokens: Tokens) -> Tokens:
    taken: Tokens = []
    if tokens[:1] == ["<"]:
        while not taken or taken.count(Token("<")) > taken.count(Token(">")):
            taken.append(tokens.pop(0))
    return taken[1:-1]


def items(source: Tokens) -> Iterator[Item]:
    """The declarations of a module, a trait or an `impl`, without those for unit tests."""
    tokens = list(source)
    while tokens:
        attributes, is_public = take_head(tokens)
        if not tokens:
            return
        is_async = tokens[0] == "async"
        if tokens[1] == "fn":
            del tokens[0]
        kind = tokens.pop(0)
        ends = (";",) if kind in ("use", "const", "static", "type") else (";", "{")
        end = next(index for index, token in enumerate(tokens) if token in ends)
        rest = tokens[: end + (tokens[end] == "{")]
        del tokens[: end + 1]

        if "cfg(test)" in attributes:
            continue
        if kind in MACROS:
            yield from items(tokenize("\n".join(MACROS[kind](rest[-1].inner))))
        elif rest[0] != "!":
            name = "" if kind in ("use", "impl") else rest.pop(0)
            generics = take_generics(rest)
            yield Item(kind, name, attributes, is_public, rest, generics, is_async)


def fields(item: Item) -> Iterator[Item]:
    """The fields of a struct or a variant. Those of a tuple are named by their position."""
    for group in (token for token in item.rest if token in CLOSERS):
        for position, tokens in enumerate(split(group.inner)):
            attributes, is_public = take_head(tokens)
            name, type_ = (tokens[0], tokens[2:]) if group == "{" else (str(position), tokens)
            yield Item("field", name, attributes, is_public or item.kind == "variant", type_)


def variants(enum: Item) -> Iterator[Item]:
    for tokens in split(enum.rest[-1].inner):
        attributes, _ = take_head(tokens)
        yield Item("variant", tokens[0], attributes, True, tokens[1:])


def expand_settings(tokens: Tokens) -> Iterator[str]:
    for section in items(tokens):
        declared = ", ".join(f"pub {setting.name}: {text(split(setting.rest, '=')[0])}" for setting in fields(section))
        yield f"#[derive(Debug, Clone, PartialEq, Eq)] pub struct {section.name} {{ {declared} }}"
    yield "pub static KEYS: LazyLock<Vec<Key>> = _;"


def expand_subjects(tokens: Tokens) -> Iterator[str]:
    subjects = [text(subject) for subject in split(tokens)]
    yield "pub mod types { pub use crate::errors::{ApiError, ErrorCode, WatchEnd};"
    yield from (f"pub use super::{subject}::types::*;" for subject in subjects)
    yield "} mod services {"
    yield from (f"pub use super::{subject}::services::*;" for subject in subjects)
    yield f"pub trait FleetService: {' + '.join(f'super::{subject}::AllServices' for subject in subjects)} {{}}"
    yield "impl<T> FleetService for T {} }"


def expand_endpoint(declaration: Tokens) -> tuple[str, str]:
    """The method of the service and that of the client, for `fn name(argument: Kind<T>) -> Form<T>`."""
    signature, *own_client = split(declaration)
    _, name, arguments, _, form, *reply = signature
    owned = borrowed = "&self"
    for argument, _, _, *type_ in split(arguments.inner):
        owned += f", {argument}: {text(type_[1:-1]) or 'String'}"
        borrowed += f", {argument}: &{text(type_[1:-1]) or 'str'}"

    received = form + text(reply) if form in ("Vec", "Watch") else text(reply[1:-1])
    served = f"async fn {name}({owned}) -> Result<{received.replace('Watch<', 'ApiStream<')}, ApiError>;"
    return served, "" if own_client else f"pub async fn {name}({borrowed}) -> Result<{received}, ClientError> {{}}"


def expand_endpoints(tokens: Tokens) -> Iterator[str]:
    services: dict[str, str] = {}
    for index, token in enumerate(tokens):
        if token == "trait":
            name, _, _, _, body = tokens[index + 1 : index + 6]
            endpoints = [expand_endpoint(line) for line in split(body.inner, ";") if line[0] == "fn"]
            services[name] = "".join(served for served, _ in endpoints)
            yield f"impl Client {{ {''.join(called for _, called in endpoints)} }}"
        elif token == "methods":
            services[name] += text(tokens[index + 1].inner)
    for service, methods in services.items():
        yield f"#[async_trait] pub trait {service}: Send + Sync + 'static {{ {methods} }}"
    yield f"mod services {{ pub use super::{{ {', '.join(services)} }}; }}"
    yield f"pub trait AllServices: {' + '.join(services)} {{}}"


MACROS = {"settings": expand_settings, "subjects": expand_subjects, "endpoints": expand_endpoints}

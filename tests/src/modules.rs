//! Checks that modules do not import each other in cycles, or against their order.
//!
//! Like the rules in [`sources`](crate::sources), it parses Rust only roughly: it follows paths
//! that begin with `crate::` or `super::`, and the re-exports of `lib.rs`.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use crate::sources::{Source, balanced, code_of, is_word};

/// For each module, the modules that it names, each with the first place as `file:line`.
type Imports = BTreeMap<String, BTreeMap<String, String>>;

/// The imports between the children of `parent`, which is empty for the crate's root. `src` is the
/// crate's source folder, with a trailing slash. Test code may import anything.
fn imports(sources: &[Source], src: &str, parent: &[&str]) -> Imports {
    let child = |path: &[&str]| path.strip_prefix(parent)?.first().map(|name| (*name).to_owned());
    let files: Vec<(String, Vec<&str>, &Source)> = sources
        .iter()
        .filter_map(|source| {
            let module = module_of(source.path.strip_prefix(src)?)?;
            Some((child(&module)?, module, source))
        })
        .collect();
    let root = sources.iter().find(|source| source.path.strip_prefix(src) == Some("lib.rs"));
    let reexports = root.map(|root| reexports(&code_of(&root.text))).unwrap_or_default();
    let mut imports: Imports = files.iter().map(|(name, ..)| (name.clone(), BTreeMap::new())).collect();
    for (name, module, source) in &files {
        let code = without_tests(&code_of(&source.text));
        for (at, mut path) in paths_from_root(&code, module) {
            if let Some(origin) = path.first().and_then(|first| reexports.get(*first)) {
                path.insert(0, origin);
            }
            if let Some(target) = child(&path).filter(|it| it != name && imports.contains_key(it)) {
                let place = || format!("{}:{}", source.path, code[..at].matches('\n').count() + 1);
                imports.entry(name.clone()).or_default().entry(target).or_insert_with(place);
            }
        }
    }
    imports
}

/// Returns the imports of a crate's top-level modules from those that come later in `order`.
pub fn against_the_order(sources: &[Source], src: &str, order: &[&str]) -> Vec<String> {
    let rank = |name: &str| order.iter().position(|it| *it == name);
    let mut violations = Vec::new();
    for (module, targets) in imports(sources, src, &[]) {
        let Some(own) = rank(&module) else {
            violations.push(format!("{src}{module} has no place in the order"));
            continue;
        };
        let later = targets.iter().filter(|(target, _)| rank(target) > Some(own));
        violations.extend(later.map(|(target, place)| format!("{module} -> {target} ({place})")));
    }
    violations
}

/// Returns the import cycles between the children of a module; see [`imports`].
pub fn cycles(sources: &[Source], src: &str, parent: &[&str]) -> Vec<String> {
    let imports = imports(sources, src, parent);
    let mut violations = Vec::new();
    let mut reported = BTreeSet::new();
    for module in imports.keys().map(String::as_str) {
        let Some(cycle) = shortest_cycle(&imports, module).filter(|_| !reported.contains(module)) else {
            continue;
        };
        let steps = cycle.iter().zip(cycle.iter().cycle().skip(1));
        let steps = steps.map(|(from, to)| format!("\n  {from} -> {to} ({})", imports[*from][*to]));
        violations.push(format!("modules in {src} import each other:{}", steps.collect::<String>()));
        reported.extend(cycle);
    }
    violations
}

/// The path of a file's module in its crate, or `None` for the crate's root and for tests.
fn module_of(path: &str) -> Option<Vec<&str>> {
    let mut module: Vec<&str> = path.strip_suffix(".rs")?.split('/').collect();
    if module.last() == Some(&"mod") {
        module.pop();
    }
    let is_test = module.iter().any(|name| name.ends_with("tests"));
    (!is_test && !matches!(module[..], ["lib" | "main"])).then_some(module)
}

/// The names that `lib.rs` re-exports, each with the module that it comes from.
fn reexports(root: &str) -> BTreeMap<String, String> {
    let uses = root.split("pub use ").skip(1).flat_map(paths);
    uses.filter_map(|path| {
        Some(((*path.last()?).to_owned(), (*path.iter().find(|it| **it != "self")?).to_owned()))
    })
    .collect()
}

/// Removes code that is compiled only for tests, but keeps its line breaks.
fn without_tests(code: &str) -> String {
    const MARK: &str = "#[cfg(test)]";
    let mut kept = String::with_capacity(code.len());
    let mut rest = code;
    while let Some(at) = rest.find(MARK) {
        kept.push_str(&rest[..at]);
        let item = &rest[at..];
        let end = match item.find([';', '{']) {
            Some(open) if item[open..].starts_with('{') => {
                open + 1 + balanced(&item[open + 1..], '{', '}').len()
            }
            Some(semicolon) => semicolon,
            None => item.len(),
        };
        kept.extend(item[..end].chars().filter(|c| *c == '\n'));
        rest = &item[end..];
    }
    kept + rest
}

/// The paths that the code of `module` uses, as from its crate's root, each with its position.
fn paths_from_root<'a>(code: &'a str, module: &[&'a str]) -> Vec<(usize, Vec<&'a str>)> {
    let mut names = Vec::new();
    for anchor in ["crate::", "super::"] {
        for (at, _) in code.match_indices(anchor) {
            let before = code[..at].trim_end();
            if code[..at].ends_with(is_word) || before.ends_with("::") {
                continue;
            }
            for path in paths(&code[at..]) {
                let ups = path.iter().take_while(|name| matches!(**name, "crate" | "super")).count();
                let kept = if anchor == "crate::" { 0 } else { module.len().saturating_sub(ups) };
                names.push((at, [&module[..kept], &path[ups..]].concat()));
            }
        }
    }
    names
}

/// Every path of the `use` tree at the start of `text`: `a::{b, c::d}` gives `a::b` and `a::c::d`.
fn paths(text: &str) -> Vec<Vec<&str>> {
    let text = text.trim_start();
    let name = &text[..text.find(|c| !is_word(c)).unwrap_or(text.len())];
    let Some(rest) = text[name.len()..].trim_start().strip_prefix("::") else { return vec![vec![name]] };
    let rest = rest.trim_start();
    let tails: Vec<Vec<&str>> = match rest.strip_prefix('{') {
        Some(list) => items(balanced(list, '{', '}')).into_iter().flat_map(paths).collect(),
        None => paths(rest),
    };
    tails.into_iter().map(|tail| [vec![name], tail].concat()).collect()
}

/// The items of a list. Commas in nested lists do not separate items.
fn items(list: &str) -> Vec<&str> {
    let (mut depth, mut from, mut items) = (0, 0, Vec::new());
    for (at, c) in list.char_indices() {
        match c {
            '{' => depth += 1,
            '}' => depth -= 1,
            ',' if depth == 0 => {
                items.push(&list[from..at]);
                from = at + 1;
            }
            _ => {}
        }
    }
    items.push(&list[from..]);
    items
}

/// The shortest import cycle through a module.
fn shortest_cycle<'a>(imports: &'a Imports, start: &str) -> Option<Vec<&'a str>> {
    let (start, _) = imports.get_key_value(start)?;
    let mut seen = BTreeSet::new();
    let mut open = VecDeque::from([vec![start.as_str()]]);
    while let Some(path) = open.pop_front() {
        for next in imports.get(*path.last()?).into_iter().flat_map(BTreeMap::keys) {
            if next == start {
                return Some(path);
            }
            if seen.insert(next) {
                open.push_back([path.clone(), vec![next.as_str()]].concat());
            }
        }
    }
    None
}

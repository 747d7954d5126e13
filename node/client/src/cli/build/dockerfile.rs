//! Finds out which version of BuildKit a Dockerfile needs, before anything is sent. Pure.
//!
//! A builder rejects newer features, often with an unclear message. This module parses just enough
//! for a better one: instructions, their flags, and heredocs.

use longshore_model::operations::BuildKit;

/// Instructions with a flag, and the first BuildKit that supports it.
const FLAGS: [(&str, &str, BuildKit); 14] = [
    ("RUN", "mount", BuildKit::FIRST),
    ("RUN", "network", BuildKit(23, 0)),
    ("RUN", "security", BuildKit(29, 1)),
    ("COPY", "chmod", BuildKit::FIRST),
    ("COPY", "link", BuildKit(23, 0)),
    ("COPY", "exclude", BuildKit(28, 5)),
    ("COPY", "parents", BuildKit(29, 1)),
    ("ADD", "chmod", BuildKit::FIRST),
    ("ADD", "link", BuildKit(23, 0)),
    ("ADD", "checksum", BuildKit(25, 0)),
    ("ADD", "keep-git-dir", BuildKit(25, 0)),
    ("ADD", "unpack", BuildKit(28, 3)),
    ("ADD", "exclude", BuildKit(28, 5)),
    ("HEALTHCHECK", "start-interval", BuildKit(25, 0)),
];
const HEREDOCS: BuildKit = BuildKit(23, 0);
const GIT_SOURCES: BuildKit = BuildKit(25, 0);
/// Arguments that only BuildKit sets.
const PLATFORM_ARGS: [&str; 8] = [
    "BUILDPLATFORM",
    "BUILDOS",
    "BUILDARCH",
    "BUILDVARIANT",
    "TARGETPLATFORM",
    "TARGETOS",
    "TARGETARCH",
    "TARGETVARIANT",
];

/// A feature that not every builder supports.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct BuilderRequirement {
    pub(super) buildkit: BuildKit,
    /// The line, from 1, and the feature, such as `COPY --link`.
    pub(super) line: usize,
    pub(super) what: String,
}

/// The instructions of a Dockerfile, with continued lines joined.
struct Instructions<'a> {
    lines: std::iter::Enumerate<std::str::Lines<'a>>,
    escape: char,
}

impl Iterator for Instructions<'_> {
    /// The line in which the instruction begins, from 1, and its text.
    type Item = (usize, String);

    fn next(&mut self) -> Option<Self::Item> {
        let is_nothing = |line: &str| line.trim().is_empty() || line.trim_start().starts_with('#');
        let (begins, first) = self.lines.by_ref().find(|(_, line)| !is_nothing(line))?;
        let (mut text, mut line) = (String::new(), first);
        // Skip comments between continued lines.
        while let Some(part) = continued(line, self.escape) {
            text.push_str(part);
            match self.lines.by_ref().find(|(_, line)| !is_nothing(line)) {
                Some((_, next)) => line = next,
                None => return Some((begins + 1, text)),
            }
        }
        text.push_str(line);
        Some((begins + 1, text))
    }
}

/// The text before the character that continues the line. A doubled character does not continue it.
fn continued(line: &str, escape: char) -> Option<&str> {
    line.trim_end().strip_suffix(escape).filter(|part| !part.ends_with(escape))
}

impl<'a> Instructions<'a> {
    fn of(text: &'a str) -> Self {
        let escape = directive(text, "escape").and_then(|value| value.chars().next()).unwrap_or('\\');
        Self { lines: text.lines().enumerate(), escape }
    }

    /// Skips the heredocs of the last instruction. Returns whether there were any. Without a line
    /// `EOF` below it, `<<EOF` is no heredoc: shells accept that, too.
    fn skip_heredocs(&mut self, text: &str) -> bool {
        if !["RUN", "COPY", "ADD"].contains(&instruction(text).0.as_str()) {
            return false;
        }
        let mut has_any = false;
        for (end, is_indented) in text.split_whitespace().filter_map(heredoc) {
            let ends =
                |line: &str| if is_indented { line.trim_start_matches('\t') == end } else { line == end };
            if self.lines.clone().any(|(_, line)| ends(line)) {
                has_any = true;
                let _ = self.lines.by_ref().find(|(_, line)| ends(line));
            }
        }
        has_any
    }
}

/// The word that ends a heredoc, and whether tabs may precede it.
fn heredoc(word: &str) -> Option<(&str, bool)> {
    let rest = word.trim_start_matches(|c: char| c.is_ascii_digit()).strip_prefix("<<")?;
    let (rest, is_indented) = rest.strip_prefix('-').map_or((rest, false), |rest| (rest, true));
    let end = rest.trim_matches(['"', '\'']);
    let is_name = !end.is_empty() && end.chars().all(|c| c.is_alphanumeric() || "_-.".contains(c));
    is_name.then_some((end, is_indented))
}

/// The parser directives at the top, such as `# syntax=docker/dockerfile:1`.
fn directives(text: &str) -> impl Iterator<Item = (String, &str)> {
    text.lines().map_while(|line| {
        let (name, value) = line.trim_start().strip_prefix('#')?.split_once('=')?;
        let name = name.trim().to_ascii_lowercase();
        name.bytes().all(|b| b.is_ascii_alphanumeric()).then_some((name, value.trim()))
    })
}

fn directive<'a>(text: &'a str, wanted: &str) -> Option<&'a str> {
    directives(text).find(|(name, _)| name == wanted).map(|(_, value)| value)
}

/// Replaces each instruction for which `change` has a new text. The others keep their line numbers.
pub(super) fn rewrite(text: &str, mut change: impl FnMut(&str) -> Option<String>) -> String {
    let (mut instructions, mut lines) =
        (Instructions::of(text), Vec::from_iter(text.lines().map(String::from)));
    while let Some((first, text)) = instructions.next() {
        let end = instructions.lines.clone().next().map_or(lines.len(), |(next, _)| next);
        instructions.skip_heredocs(&text);
        if let Some(changed) = change(&text) {
            lines[first - 1..end].fill(String::new());
            // A heredoc begins right after it.
            lines[end - 1] = changed;
        }
    }
    lines.join("\n") + "\n"
}

/// The feature that needs the newest builder. `None` if every builder will do.
pub(super) fn needs(text: &str) -> Option<BuilderRequirement> {
    let mut instructions = Instructions::of(text);
    let mut most: Option<BuilderRequirement> = None;
    while let Some((line, text)) = instructions.next() {
        let mut found = needs_of(&text);
        if instructions.skip_heredocs(&text) {
            found.push((HEREDOCS, "a heredoc".to_owned()));
        }
        for (buildkit, what) in found {
            if most.as_ref().is_none_or(|most| most.buildkit < buildkit) {
                most = Some(BuilderRequirement { buildkit, line, what });
            }
        }
    }
    // A `syntax` directive loads a frontend that any BuildKit can run.
    let has_own_frontend = directive(text, "syntax").is_some();
    most.map(|need| BuilderRequirement {
        buildkit: if has_own_frontend { BuildKit::FIRST } else { need.buildkit },
        ..need
    })
}

/// The name of the instruction in capitals, and its arguments.
fn instruction(text: &str) -> (String, &str) {
    let text = text.trim_start();
    let (name, rest) = text.split_once(char::is_whitespace).unwrap_or((text, ""));
    match name.to_ascii_uppercase() {
        name if name == "ONBUILD" => instruction(rest),
        name => (name, rest.trim_start()),
    }
}

fn needs_of(text: &str) -> Vec<(BuildKit, String)> {
    let (name, rest) = instruction(text);
    let flags = rest.split_whitespace().map_while(|word| word.strip_prefix("--"));
    let flags = flags.map(|flag| flag.split_once('=').map_or(flag, |(flag, _)| flag));
    let known = |flag: &str| FLAGS.iter().find(|(of, known, _)| *of == name && *known == flag);
    let mut found: Vec<_> = flags
        .filter_map(known)
        .map(|(name, flag, buildkit)| (*buildkit, format!("{name} --{flag}")))
        .collect();
    let arg = match name.as_str() {
        "ARG" => PLATFORM_ARGS.iter().find(|arg| rest.split_whitespace().any(|word| word == **arg)),
        "FROM" => PLATFORM_ARGS.iter().find(|arg| names_variable(rest, arg)),
        _ => None,
    };
    found.extend(arg.map(|arg| (BuildKit::FIRST, format!("the argument {arg}"))));
    let mut sources = rest.split_whitespace().filter(|word| !word.starts_with("--"));
    if name == "ADD" && sources.next().is_some_and(is_git) {
        found.push((GIT_SOURCES, "ADD of a git repository".to_owned()));
    }
    found
}

fn names_variable(text: &str, name: &str) -> bool {
    text.match_indices('$').any(|(at, _)| {
        let after = text[at + 1..].trim_start_matches('{');
        let end = after.find(|c: char| !c.is_ascii_alphanumeric() && c != '_').unwrap_or(after.len());
        &after[..end] == name
    })
}

pub(super) fn is_git(source: &str) -> bool {
    let path = source.split('#').next().unwrap_or(source);
    source.starts_with("git@")
        || source.starts_with("git://")
        || (path.contains("://") && path.ends_with(".git"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn needed(text: &str) -> Option<(BuildKit, usize, String)> {
        needs(text).map(|need| (need.buildkit, need.line, need.what))
    }

    #[test]
    fn common_features_need_no_buildkit() {
        for text in [
            "FROM alpine\nRUN make\nCOPY --from=0 --chown=1:1 a b\nHEALTHCHECK --interval=1s CMD true\n",
            "# syntax=docker/dockerfile:1\nFROM alpine AS a\n",
            "FROM alpine\n# RUN --mount=type=cache,target=/c make\nRUN echo --mount $((1<<2))\n",
            "FROM alpine\nRUN cat <<EOF > /x\n",
            "ARG TARGETARCH=amd64\nFROM alpine:$VERSION\nADD https://example.org/a.tar /\n",
            "",
        ] {
            assert_eq!(needed(text), None, "{text}");
        }
    }

    #[test]
    fn newest_requirement_is_found_with_its_line() {
        let need = |buildkit, line, what: &str| Some((buildkit, line, what.to_owned()));
        for (text, expected) in [
            ("FROM a\nRUN --mount=type=cache,target=/c make\n", need(BuildKit::FIRST, 2, "RUN --mount")),
            ("from a\n\nrun \\\n # why\n --mount=type=bind x\n", need(BuildKit::FIRST, 3, "RUN --mount")),
            (
                "FROM a\r\nRUN --mount=type=cache,target=/c make\r\nCOPY --link a b\r\n",
                need(BuildKit(23, 0), 3, "COPY --link"),
            ),
            ("FROM a\nONBUILD ADD --chmod=755 a b\n", need(BuildKit::FIRST, 2, "ADD --chmod")),
            ("FROM a\nRUN <<EOF\nCOPY --parents a b\nEOF\n", need(BuildKit(23, 0), 2, "a heredoc")),
            (
                "FROM a\nCOPY <<-\"A\" <<B /x/\nCOPY --parents a b\n\tA\nB\nADD --unpack a b\n",
                need(BuildKit(28, 3), 6, "ADD --unpack"),
            ),
            ("FROM --platform=$BUILDPLATFORM a\n", need(BuildKit::FIRST, 1, "the argument BUILDPLATFORM")),
            ("FROM a\nARG X TARGETARCH\n", need(BuildKit::FIRST, 2, "the argument TARGETARCH")),
            (
                "FROM a\nADD https://example.org/a.git#v1 /src\n",
                need(BuildKit(25, 0), 2, "ADD of a git repository"),
            ),
            ("FROM a\nRUN echo a\\\\\nCOPY --link a b\n", need(BuildKit(23, 0), 3, "COPY --link")),
            // The frontend that it loads supports everything.
            (
                "# syntax=docker/dockerfile:1\nFROM a\nCOPY --link a b\n",
                need(BuildKit::FIRST, 3, "COPY --link"),
            ),
            ("# escape=`\nFROM a\nRUN `\n --network=none x\n", need(BuildKit(23, 0), 3, "RUN --network")),
        ] {
            assert_eq!(needed(text), expected, "{text}");
        }
    }
}

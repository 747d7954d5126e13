//! Finds and replaces what a Dockerfile reads: images, and the files of its context. Pure.
//!
//! An engine takes one tar for a build. So further contexts become images, and a Dockerfile from
//! elsewhere must share that tar with the context.

use std::collections::{BTreeMap, BTreeSet};

use longshore_model::image::ImageReference;

use super::dockerfile::{is_git, rewrite};

/// Stands for an input that may change unnoticed, such as a URL. It is no image's name.
const UNKNOWN: &str = "?";
/// Longer than any image's name. It bounds arguments that repeat each other.
const VALUE_BYTES_MAX: usize = 1 << 10;

type Arguments = BTreeMap<String, String>;

/// Other images for names in a Dockerfile.
#[derive(Debug, Clone, Default, PartialEq)]
pub(in crate::cli) struct Replacements {
    pub(in crate::cli) images: BTreeMap<String, String>,
    /// Those of the build, since `FROM` can use them.
    pub(in crate::cli) arguments: Arguments,
}

struct Instruction {
    /// In capitals.
    name: String,
    flags: Vec<String>,
    rest: String,
}

fn split_word(text: &str) -> (&str, &str) {
    let text = text.trim_start();
    text.split_once(char::is_whitespace).unwrap_or((text, ""))
}

/// The value of a field of `--mount=`, by any of its names.
fn field<'a>(mount: &'a str, names: &[&str]) -> Option<&'a str> {
    let mut fields = mount.split(',').filter_map(|field| field.split_once('='));
    fields.find(|(name, _)| names.contains(name)).map(|(_, value)| value)
}

/// `--mount=` with this value for the first name, in place of all these fields.
fn with_field(mount: &str, names: &[&str], value: &str) -> String {
    let others = mount.split(',').filter(|other| field(other, names).is_none());
    format!("--mount={},{}={value}", others.collect::<Vec<_>>().join(","), names[0])
}

impl Instruction {
    fn of(text: &str) -> Self {
        let ((name, mut rest), mut flags) = (split_word(text), Vec::new());
        while let (flag, after) = split_word(rest)
            && flag.starts_with("--")
        {
            flags.push(flag.to_owned());
            rest = after;
        }
        Self { name: name.to_ascii_uppercase(), flags, rest: rest.trim_start().to_owned() }
    }

    fn text(&self) -> String {
        [std::slice::from_ref(&self.name), &self.flags, std::slice::from_ref(&self.rest)].concat().join(" ")
    }

    /// Shows `replace` each image or stage that it reads. Returns whether one was replaced.
    fn replace_images(&mut self, mut replace: impl FnMut(&str) -> Option<String>) -> bool {
        if self.name == "FROM" {
            let (image, rest) = split_word(&self.rest);
            let changed = replace(image).map(|image| format!("{image} {rest}"));
            return changed.map(|rest| self.rest = rest).is_some();
        }
        let mut is_changed = false;
        for flag in &mut self.flags {
            let changed = match flag.split_once('=') {
                Some(("--from", image)) => replace(image).map(|image| format!("--from={image}")),
                Some(("--mount", mount)) => {
                    field(mount, &["from"]).and_then(&mut replace).map(|it| with_field(mount, &["from"], &it))
                }
                _ => None,
            };
            is_changed |= changed.map(|changed| *flag = changed).is_some();
        }
        is_changed
    }

    /// The sources of `COPY` or `ADD`, and then the destination.
    fn paths(&self) -> Vec<String> {
        serde_json::from_str(&self.rest)
            .unwrap_or_else(|_| self.rest.split_whitespace().map(String::from).collect())
    }

    fn copies_from_context(&self) -> bool {
        matches!(&*self.name, "COPY" | "ADD") && !self.flags.iter().any(|flag| flag.starts_with("--from="))
    }
}

/// The arguments that are declared before the first stage.
struct Globals<'a> {
    given: &'a Arguments,
    values: Arguments,
    is_complete: bool,
}

impl<'a> Globals<'a> {
    fn new(given: &'a Arguments) -> Self {
        Self { given, values: Arguments::new(), is_complete: false }
    }

    fn read(&mut self, instruction: &Instruction) {
        self.is_complete |= instruction.name == "FROM";
        if self.is_complete || instruction.name != "ARG" {
            return;
        }
        for word in instruction.rest.split_whitespace() {
            let (name, usual) = word.split_once('=').map_or((word, None), |(name, it)| (name, Some(it)));
            let value = self.given.get(name).cloned().or_else(|| usual.map(|usual| self.expand(usual)));
            self.values.extend(value.map(|value| (name.to_owned(), value)));
        }
    }

    /// With `$A`, `${A}` and `${A:-b}` replaced. Anything else makes it [`UNKNOWN`].
    fn expand(&self, word: &str) -> String {
        let word = word.replace(['"', '\''], "");
        let mut parts = word.split('$');
        let mut text = parts.next().unwrap_or_default().to_owned();
        for part in parts {
            let end = || part.find(|c: char| !c.is_ascii_alphanumeric() && c != '_').unwrap_or(part.len());
            let braced = part.strip_prefix('{').and_then(|it| it.split_once('}'));
            let (name, rest) = braced.unwrap_or_else(|| part.split_at(end()));
            let value = match name.split_once(":-") {
                Some((name, usual)) => {
                    Some(self.values.get(name).filter(|it| !it.is_empty()).map_or(usual, |it| it))
                }
                None => self.values.get(name).map(String::as_str),
            };
            match value.filter(|value| *value != UNKNOWN && text.len() + value.len() <= VALUE_BYTES_MAX) {
                Some(value) => text.extend([value, rest]),
                None => return UNKNOWN.to_owned(),
            }
        }
        text
    }
}

fn is_remote(source: &str) -> bool {
    source.contains("://") || is_git(source)
}

/// Whether two names mean the same, such as `nginx` and `docker.io/library/nginx:latest`.
pub(in crate::cli) fn is_same_image(a: &str, b: &str) -> bool {
    a.eq_ignore_ascii_case(b) || a.parse::<ImageReference>().is_ok_and(|a| b.parse() == Ok(a))
}

/// The images that the stage `target`, or else the last one, is made from.
pub(in crate::cli) fn images_of(text: &str, arguments: &Arguments, target: Option<&str>) -> BTreeSet<String> {
    // What each stage reads. A number is another stage.
    let (mut stages, mut numbers) = (Vec::<Vec<String>>::new(), BTreeMap::<String, usize>::new());
    let mut globals = Globals::new(arguments);
    rewrite(text, |text| {
        let mut instruction = Instruction::of(text);
        globals.read(&instruction);
        stages.extend((instruction.name == "FROM").then(Vec::new));
        let reads = stages.last_mut()?;
        instruction.replace_images(|word| {
            let name = globals.expand(word);
            reads.push(numbers.get(&name.to_lowercase()).map_or(name, usize::to_string));
            None
        });
        if instruction.name == "ADD" && instruction.paths().iter().any(|path| is_remote(path)) {
            reads.push(UNKNOWN.to_owned());
        }
        let name = instruction.rest.split_whitespace().nth(2).filter(|_| instruction.name == "FROM");
        numbers.extend(name.map(|name| (name.to_lowercase(), stages.len() - 1)));
        None
    });
    let last = stages.len().checked_sub(1);
    let first = target.map_or(last, |name| numbers.get(&name.to_lowercase()).copied());
    let (mut open, mut images) = (Vec::from_iter(first), BTreeSet::new());
    while let Some(number) = open.pop() {
        for name in stages.get_mut(number).map(std::mem::take).unwrap_or_default() {
            match name.parse() {
                Ok(stage) => open.push(stage),
                Err(_) => images.extend((name != "scratch").then_some(name)),
            }
        }
    }
    images
}

pub(super) fn with_images(text: &str, replacements: &Replacements) -> String {
    let mut globals = Globals::new(&replacements.arguments);
    rewrite(text, |text| {
        let mut instruction = Instruction::of(text);
        globals.read(&instruction);
        let is_changed = instruction.replace_images(|word| {
            let name = globals.expand(word);
            replacements
                .images
                .iter()
                .find(|(known, _)| is_same_image(known, &name))
                .map(|(_, it)| it.clone())
        });
        is_changed.then(|| instruction.text())
    })
}

/// Puts a folder before the paths that a Dockerfile reads from its context.
struct Mover<'a> {
    folder: &'a str,
    reads_top: bool,
    is_doubtful: bool,
}

impl Mover<'_> {
    fn moved(&mut self, path: &str) -> String {
        let mut parts = path.split('/').filter(|part| !matches!(*part, "" | "."));
        self.is_doubtful |= parts.clone().any(|part| part == "..");
        self.reads_top |= parts.next().is_none_or(|first| first.contains(['*', '?', '[', '$']));
        format!("{}/{path}", self.folder)
    }

    fn move_sources(&mut self, instruction: &mut Instruction) -> Option<()> {
        let mut paths = instruction.paths();
        self.is_doubtful |= instruction.flags.iter().any(|flag| flag.starts_with("--parents"));
        for source in
            paths.split_last_mut()?.1.iter_mut().filter(|it| !it.starts_with("<<") && !is_remote(it))
        {
            // It may be a URL.
            self.is_doubtful |= instruction.name == "ADD" && source.starts_with('$');
            *source = self.moved(source);
        }
        let is_json = serde_json::from_str::<Vec<String>>(&instruction.rest).is_ok();
        instruction.rest = if is_json { serde_json::to_string(&paths).ok()? } else { paths.join(" ") };
        Some(())
    }

    fn move_mounts(&mut self, instruction: &mut Instruction) -> Option<()> {
        const SOURCE: [&str; 2] = ["source", "src"];
        let mut is_changed = false;
        for flag in &mut instruction.flags {
            let Some(mount) = flag.strip_prefix("--mount=") else { continue };
            self.is_doubtful |= mount.contains(['"', '\'']);
            if field(mount, &["type"]).is_none_or(|kind| kind == "bind") && field(mount, &["from"]).is_none()
            {
                *flag = with_field(mount, &SOURCE, &self.moved(field(mount, &SOURCE).unwrap_or(".")));
                is_changed = true;
            }
        }
        is_changed.then_some(())
    }
}

/// The Dockerfile for a context that has moved into `folder`. `None`: it would not see a further
/// file at the top anyway, or one of its paths cannot be moved for certain.
pub(super) fn with_context_in(text: &str, folder: &str) -> Option<String> {
    let mut mover = Mover { folder, reads_top: false, is_doubtful: false };
    let moved = rewrite(text, |text| {
        let mut instruction = Instruction::of(text);
        match instruction.copies_from_context() {
            true => mover.move_sources(&mut instruction)?,
            false => mover.move_mounts(&mut instruction)?,
        }
        Some(instruction.text())
    });
    (mover.reads_top && !mover.is_doubtful).then_some(moved)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn map(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
        pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
    }

    #[test]
    fn images_are_those_that_the_target_needs() {
        let stages = "FROM a AS a\nFROM b AS unused\nFROM A as last\nCOPY --from=c x y\nCOPY --from=0 x y\n";
        for (text, target, expected) in [
            (stages, None, "a c"),
            (stages, Some("unused"), "b"),
            (
                "ARG BASE=x TAG=\"1\"\nARG FULL=$BASE:${TAG}\nFROM --platform=linux/arm64 $FULL",
                None,
                "given:1",
            ),
            ("FROM ${NONE:-a}\nRUN --mount=type=bind,from=b,target=/b make", None, "a b"),
            ("FROM a-$TARGETARCH", None, "?"),
            ("FROM scratch\nADD https://example.org/a /\nRUN <<EOF\nFROM b\nEOF\n", None, "?"),
            ("FROM a\nONBUILD COPY --from=b x y", None, "a"),
        ] {
            let images = images_of(text, &map(&[("BASE", "given")]), target);
            assert_eq!(Vec::from_iter(images).join(" "), expected, "{text}");
        }
    }

    #[test]
    fn names_are_replaced_and_lines_keep_their_numbers() {
        let text = "ARG B=base\nfrom $B AS a\nCOPY \\\n --from=alpine:latest x y\nRUN --mount=from=base,target=/b a  b\nRUN base";
        let images = map(&[("base", "shop-base"), ("alpine", "alpine:3")]);
        assert_eq!(
            with_images(text, &Replacements { images, ..Replacements::default() }),
            "ARG B=base\nFROM shop-base AS a\n\nCOPY --from=alpine:3 x y\nRUN --mount=target=/b,from=shop-base a  b\nRUN base\n"
        );
    }

    #[test]
    fn context_moves_only_if_its_top_is_read() {
        for (text, expected) in [
            (
                "COPY . /src\nCOPY --from=a . /\nONBUILD COPY . /",
                Some("COPY c/. /src\nCOPY --from=a . /\nONBUILD COPY . /"),
            ),
            ("ADD --chown=1 * /b http://a/b /x/", Some("ADD --chown=1 c/* c//b http://a/b /x/")),
            ("COPY [\"./\", \"a b\", \"/x/\"]", Some("COPY [\"c/./\",\"c/a b\",\"/x/\"]")),
            ("COPY <<EOF . /x/\nCOPY a b\nEOF", Some("COPY <<EOF c/. /x/\nCOPY a b\nEOF")),
            (
                "RUN --mount=target=/a --mount=type=cache,target=/b --mount=src=x,dst=/x ls",
                Some(
                    "RUN --mount=target=/a,source=c/. --mount=type=cache,target=/b --mount=dst=/x,source=c/x ls",
                ),
            ),
            ("COPY src/* ./a .", None),
            ("COPY . /\nADD $URL /", None),
            ("COPY --parents . /", None),
        ] {
            assert_eq!(with_context_in(text, "c").as_deref().map(str::trim_end), expected, "{text}");
        }
    }

    proptest! {
        #[test]
        fn any_text_keeps_its_number_of_lines(
            text in r#"((FROM |COPY |RUN |ARG a=| AS |--from=|--mount=|\$a|\$\{|[a0. ,="\[\]}\\\n\n]|<<a|\PC)){0,40}"#,
        ) {
            let replacements = Replacements { images: map(&[("a", "b")]), ..Replacements::default() };
            images_of(&text, &Arguments::new(), None);
            for changed in [Some(with_images(&text, &replacements)), with_context_in(&text, "c")].into_iter().flatten() {
                prop_assert_eq!(changed.lines().count(), text.lines().count().max(1));
            }
        }
    }
}

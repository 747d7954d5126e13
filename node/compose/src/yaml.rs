//! Builds trees from the events of the YAML parser, with aliases and `<<` resolved.
//!
//! Events, not serde: serde would turn `1.10` into a number and lose tags such as `!reset`.

use std::collections::BTreeMap;

use serde_saphyr::granit_parser::{Event, Parser, ScalarStyle, ScanError, StrInput};

use crate::context::Context;
use crate::error::{Error, Result, quoted};
use crate::limits::{ENTRY_BYTES, NESTING_MAX};
use crate::place::Place;
use crate::tree::{Merge, Node, Value};

const NO_BREAK_SPACE: char = '\u{a0}';
const NO_BREAK_HINT: &str =
    "the line is indented with no-break spaces, as text from a web page can be; type ordinary spaces";

/// Returns the documents of a file, without empty ones.
pub(crate) fn parse(context: &Context, text: &str, file: &Place) -> Result<Vec<Node>> {
    let parser = Parser::new_from_str(text);
    let mut reader = Reader { context, text, file, parser, anchors: BTreeMap::new() };
    let mut documents = Vec::new();
    while let Some(document) = reader.node(0)? {
        if !document.is_null() {
            documents.push(document);
        }
    }
    Ok(documents)
}

struct Reader<'a> {
    context: &'a Context,
    text: &'a str,
    file: &'a Place,
    parser: Parser<'a, StrInput<'a>>,
    anchors: BTreeMap<usize, Node>,
}

impl Reader<'_> {
    /// The next node. `None` at the end of a list, a map or the file.
    fn node(&mut self, depth: usize) -> Result<Option<Node>> {
        while let Some(next) = self.parser.next() {
            let (event, span) = next.map_err(|error| self.syntax_error(&error))?;
            let place = self.file.at(span.start.line());
            match event {
                Event::SequenceEnd { .. } | Event::MappingEnd { .. } => break,
                Event::Alias { anchor_id, .. } => return self.alias(anchor_id, place, depth).map(Some),
                _ if event.is_node() => return self.build(&event, place, depth).map(Some),
                _ => {}
            }
        }
        Ok(None)
    }

    fn alias(&self, anchor: usize, place: Place, depth: usize) -> Result<Node> {
        let node = self.anchors.get(&anchor);
        let node = node.ok_or_else(|| place.error("the alias is inside its own anchor; move it out"))?;
        check_depth(depth + node.depth(), &place)?;
        let copy = node.copy(self.context, &place)?;
        Ok(Node { place, ..copy })
    }

    fn build(&mut self, event: &Event<'_>, place: Place, depth: usize) -> Result<Node> {
        check_depth(depth, &place)?;
        let scalar = event.scalar();
        self.context.spend(ENTRY_BYTES + scalar.map_or(0, |(text, _)| text.len()), &place)?;
        let tag = event.tag().map(|tag| tag.original());
        let merge = match tag.as_deref() {
            None | Some("!!str" | "!!int" | "!!float" | "!!bool" | "!!null") => Merge::Combine,
            Some("!!map" | "!!seq" | "!!merge") => Merge::Combine,
            Some("!reset") => Merge::Remove,
            Some("!override") => Merge::Replace,
            Some(_) => return Err(place.error("unknown tag; put a value that begins with `!` in quotes")),
        };
        let is_plain =
            matches!(scalar, Some((_, ScalarStyle::Plain { .. }))) && tag.as_deref() != Some("!!str");
        let value = match scalar {
            Some(("" | "~" | "null" | "Null" | "NULL", _)) if is_plain => Value::Null,
            Some((text, _)) => Value::Text(text.to_owned()),
            None if matches!(event, Event::MappingStart { .. }) => self.map(depth + 1)?,
            None => {
                Value::List(std::iter::from_fn(|| self.node(depth + 1).transpose()).collect::<Result<_>>()?)
            }
        };
        let node = Node { value, place, is_plain, merge, ..Node::default() };
        if is_plain && node.text().starts_with(NO_BREAK_SPACE) {
            return Err(node.error(NO_BREAK_HINT));
        }
        if let Some(anchor) = event.anchor_id() {
            self.anchors.insert(anchor, node.copy(self.context, &node.place)?);
        }
        Ok(node)
    }

    fn map(&mut self, depth: usize) -> Result<Value> {
        let (mut map, mut merged) = (BTreeMap::<String, Node>::new(), Vec::new());
        while let Some(key) = self.node(depth)? {
            let Value::Text(name) = key.value else {
                return Err(key.error("a key is not text; put a value that begins with `{` in quotes"));
            };
            let value = Node { place: key.place, ..self.node(depth)?.unwrap_or_default() };
            if let Some(first) = map.get(&name) {
                let (name, line) = (quoted(&name), first.place.line);
                return Err(value.error(format!("the key {name} is also in line {line}; remove one")));
            }
            match value.value {
                Value::List(maps) if name == "<<" => merged.extend(maps),
                _ if name == "<<" => merged.push(value),
                _ => drop(map.insert(name, value)),
            }
        }
        for node in merged {
            let Value::Map(entries) = node.value else {
                return Err(node.error("`<<` merges only maps; give it an alias of a map, or a list of them"));
            };
            for (key, value) in entries {
                map.entry(key).or_insert(value);
            }
        }
        Ok(Value::Map(map))
    }

    fn syntax_error(&self, error: &ScanError) -> Error {
        let number = error.marker().line();
        let text_of = |number: usize| self.text.lines().nth(number.saturating_sub(1)).unwrap_or_default();
        let line = text_of(number);
        let indentation = &line[..line.len() - line.trim_start().len()];
        // The scanner takes such a key for the start of a text, and fails only in the next line.
        let has_bad_gap = [line, text_of(number.saturating_sub(1))].iter().any(|it| it.contains(":\u{a0}"));
        let hint = match indentation {
            _ if indentation.contains('\t') => "the line is indented with a tab; use spaces",
            _ if indentation.contains(NO_BREAK_SPACE) => NO_BREAK_HINT,
            _ if has_bad_gap => {
                "a no-break space follows a colon here or a line before; type an ordinary one"
            }
            _ => "check the indentation and the quotes in this line and the one before",
        };
        self.file.at(number).error(format!("invalid YAML ({}): {hint}", error.info()))
    }
}

fn check_depth(depth: usize, place: &Place) -> Result<()> {
    match depth <= NESTING_MAX {
        true => Ok(()),
        false => Err(place.error(format!("lists and maps are nested over {NESTING_MAX} deep; nest less"))),
    }
}

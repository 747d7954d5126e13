//! YAML as a tree whose nodes know their file and line. Scalars stay text, so that `1.10`, `yes`
//! and `22:22` mean what the key needs.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::rc::Rc;

use crate::context::Context;
use crate::error::{Error, Result, quoted};
use crate::limits::ENTRY_BYTES;
use crate::place::Place;

#[derive(Clone, Default)]
pub(crate) struct Node {
    pub value: Value,
    /// For a value in a map, the line of its key.
    pub place: Place,
    /// Such as `services.web.ports`. Items of a list have the path of the list.
    pub path: Rc<str>,
    /// The text before interpolation, if that changed it. Messages show this.
    pub written: Option<Rc<str>>,
    /// A scalar without quotes.
    pub is_plain: bool,
    pub merge: Merge,
    pub remark: Option<Remark>,
}

#[derive(Clone, Default)]
pub(crate) enum Value {
    #[default]
    Null,
    Text(String),
    List(Vec<Node>),
    Map(BTreeMap<String, Node>),
}

/// What a node does to the node at its path in an earlier file.
#[derive(Clone, Copy, Default, PartialEq)]
pub(crate) enum Merge {
    #[default]
    Combine,
    Replace,
    Remove,
}

/// Why a known key is not honoured. It counts only if the node is part of what is deployed.
#[derive(Clone, Copy)]
pub(crate) enum Remark {
    Refused(&'static str),
    NoEffect(&'static str),
}

impl Node {
    /// Another value at the same place.
    pub(crate) fn with(&self, value: Value) -> Self {
        let (place, path, written) = (self.place.clone(), self.path.clone(), self.written.clone());
        Self { value, place, path, written, ..Self::default() }
    }

    /// The value of a key, unless it is null.
    pub(crate) fn get(&self, key: &str) -> Option<&Self> {
        self.entry(key).filter(|node| !node.is_null())
    }

    /// The value of a key, even if it is null.
    pub(crate) fn entry(&self, key: &str) -> Option<&Self> {
        if let Value::Map(map) = &self.value { map.get(key) } else { None }
    }

    /// The value at a dotted path.
    pub(crate) fn find(&self, path: &str) -> Option<&Self> {
        path.split('.').try_fold(self, Self::get)
    }

    /// A scalar at a dotted path, unless it is empty, as a variable that is not set leaves it.
    pub(crate) fn given(&self, path: &str) -> Option<&Self> {
        self.find(path).filter(|node| !node.text().is_empty())
    }

    pub(crate) fn required(&self, key: &str) -> Result<&Self> {
        self.given(key).ok_or_else(|| self.error(format!("`{key}` is missing or empty; set it")))
    }

    pub(crate) fn remove(&mut self, key: &str) -> Option<Self> {
        if let Value::Map(map) = &mut self.value { map.remove(key) } else { None }
    }

    pub(crate) fn is_null(&self) -> bool {
        matches!(self.value, Value::Null)
    }

    pub(crate) fn is_text(&self) -> bool {
        matches!(self.value, Value::Text(_))
    }

    /// Empty unless this is a scalar.
    pub(crate) fn text(&self) -> &str {
        if let Value::Text(text) = &self.value { text } else { "" }
    }

    pub(crate) fn items(&self) -> &[Self] {
        if let Value::List(items) = &self.value { items } else { &[] }
    }

    pub(crate) fn entries(&self) -> impl Iterator<Item = (&String, &Self)> {
        if let Value::Map(map) = &self.value { map.iter() } else { Default::default() }
    }

    pub(crate) fn children(&self) -> impl Iterator<Item = &Self> {
        self.items().iter().chain(self.entries().map(|(_, node)| node))
    }

    pub(crate) fn list(&self, path: &str) -> &[Self] {
        self.find(path).map_or(&[], Self::items)
    }

    pub(crate) fn map(&self, path: &str) -> impl Iterator<Item = (&String, &Self)> {
        self.find(path).into_iter().flat_map(Self::entries)
    }

    pub(crate) fn string(&self, path: &str) -> Option<String> {
        self.given(path).map(|node| node.text().to_owned())
    }

    /// The items of a list, without empty and repeated ones.
    pub(crate) fn strings(&self, path: &str) -> Vec<String> {
        let texts = self.list(path).iter().map(Self::text).filter(|text| !text.is_empty());
        last_of_each(texts.map(|text| (text, text.to_owned())))
    }

    pub(crate) fn pairs(&self, path: &str) -> BTreeMap<String, String> {
        self.map(path).map(|(key, node)| (key.clone(), node.text().to_owned())).collect()
    }

    /// Parses this scalar. The parser's error continues a sentence that begins with the value.
    pub(crate) fn parse<T>(&self, parser: impl Fn(&str) -> Result<T, &'static str>) -> Result<T> {
        parser(self.text()).map_err(|why| self.invalid(why))
    }

    pub(crate) fn parsed<T>(
        &self,
        path: &str,
        parser: impl Fn(&str) -> Result<T, &'static str>,
    ) -> Result<Option<T>> {
        self.find(path).map(|node| node.parse(parser)).transpose()
    }

    /// This scalar for a message, without the values of variables.
    pub(crate) fn shown(&self) -> String {
        self.shown_or(self.text())
    }

    /// A name that came from this node, for a message, without the values of variables.
    pub(crate) fn shown_or(&self, name: &str) -> String {
        quoted(self.written.as_deref().unwrap_or(name))
    }

    pub(crate) fn error(&self, message: impl Display) -> Error {
        match &*self.path {
            "" => self.place.error(message),
            path => self.place.error(format!("{path}: {message}")),
        }
    }

    pub(crate) fn invalid(&self, why: impl Display) -> Error {
        let hint = if self.written.is_some() { ", and check that its variables are set" } else { "" };
        self.error(format!("{} {why}{hint}", self.shown()))
    }

    /// The error for something that Compose can do and Longshore cannot.
    pub(crate) fn refuse(&self, why: impl Display) -> Error {
        self.place.error(format!("{0}: {why}; change it, or pass `--ignore {0}`", self.path))
    }

    pub(crate) fn note(&self, context: &Context, text: impl Display) {
        context.note(&self.place, format!("{}: {text}", self.path));
    }

    /// Refuses or notes every key below this node that is not honoured.
    pub(crate) fn check_remarks(&self, context: &Context) -> Result<()> {
        match self.remark {
            Some(Remark::Refused(why)) => return Err(self.refuse(why)),
            Some(Remark::NoEffect(why)) => self.note(context, format!("this has no effect: {why}")),
            None => {}
        }
        self.children().try_for_each(|child| child.check_remarks(context))
    }

    /// A copy that counts towards the size limit.
    pub(crate) fn copy(&self, context: &Context, place: &Place) -> Result<Self> {
        context.spend(self.bytes(), place).map(|()| self.clone())
    }

    fn bytes(&self) -> usize {
        let keys: usize = self.entries().map(|(key, _)| key.len()).sum();
        ENTRY_BYTES + self.text().len() + keys + self.children().map(Self::bytes).sum::<usize>()
    }

    pub(crate) fn depth(&self) -> usize {
        self.children().map(|child| 1 + child.depth()).max().unwrap_or(0)
    }
}

/// Keeps the last value of each key, at the position of the first. So Compose merges lists.
pub(crate) fn last_of_each<K: Ord, T>(items: impl IntoIterator<Item = (K, T)>) -> Vec<T> {
    let (mut positions, mut kept) = (BTreeMap::new(), Vec::new());
    for (key, item) in items {
        let position = *positions.entry(key).or_insert(kept.len());
        match kept.get_mut(position) {
            Some(earlier) => *earlier = item,
            None => kept.push(item),
        }
    }
    kept
}

//! A map from names to values whose clones share all that neither has changed.
//!
//! It is a trie of the names' hashes, so a hash is the cursor of a scan. Each subtree knows its
//! size and its earliest time, which gives random picks and expiry without an index.
//!
//! Invariant: a subtree is a leaf if it has at most [`LEAF_MAX`] items. Leaves are sorted, except
//! one at the root, which keeps the order of insertion as small hashes do in Redis. So inserting
//! the items in their order rebuilds the same trie.

use std::sync::Arc;

use byteview::ByteView;

/// Some clients lose digits of a cursor above 2^53.
const HASH_BITS: u32 = 48;
const LEVEL_BITS: u32 = 3;
const CHILDREN: usize = 1 << LEVEL_BITS;
/// A change of a shared trie copies one leaf.
const LEAF_MAX: usize = 32;

/// A value that may have a time, such as that of its expiry.
pub trait Timed: Clone {
    fn time(&self) -> Option<u64>;
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Item<V> {
    hash: u64,
    pub name: ByteView,
    pub value: V,
}

#[derive(Clone, PartialEq, Eq)]
enum Node<V> {
    Leaf(Vec<Item<V>>),
    Branch(Box<[Trie<V>; CHILDREN]>),
}

/// A map from names to values that is cheap to clone.
#[derive(Clone, PartialEq, Eq)]
pub struct Trie<V> {
    node: Option<Arc<Node<V>>>,
    len: u32,
    /// The number of items with a time, and the least of these.
    timed: u32,
    earliest: u64,
}

impl<V> Default for Trie<V> {
    fn default() -> Self {
        Self { node: None, len: 0, timed: 0, earliest: u64::MAX }
    }
}

/// Names and values may be secret.
impl<V> std::fmt::Debug for Trie<V> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Trie({} items)", self.len)
    }
}

/// Clients choose the names, so they must not be able to find many with one hash.
pub(super) fn hash_of(name: &[u8]) -> u64 {
    let first = blake3::hash(name).as_bytes().first_chunk().map_or(0, |it| u64::from_le_bytes(*it));
    first >> (u64::BITS - HASH_BITS)
}

/// `bits`: those of the hash that the levels above have not used.
fn child_of(hash: u64, bits: u32) -> usize {
    (hash >> (bits - LEVEL_BITS)) as usize % CHILDREN
}

impl<V: Timed> Trie<V> {
    pub fn len(&self) -> usize {
        self.len as usize
    }

    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// The number of all items, or of those with a time.
    pub fn count(&self, only_timed: bool) -> usize {
        (if only_timed { self.timed } else { self.len }) as usize
    }

    fn items(&self) -> &[Item<V>] {
        if let Some(Node::Leaf(items)) = self.node.as_deref() { items } else { &[] }
    }

    fn children(&self) -> &[Self] {
        if let Some(Node::Branch(children)) = self.node.as_deref() { &children[..] } else { &[] }
    }

    /// The leaf of a hash, and the first hash of the next leaf.
    fn leaf(&self, hash: u64) -> (&[Item<V>], u64) {
        let (mut trie, mut bits) = (self, HASH_BITS);
        while let children @ [_, ..] = trie.children() {
            (trie, bits) = (&children[child_of(hash, bits)], bits - LEVEL_BITS);
        }
        (trie.items(), ((hash >> bits) + 1) << bits)
    }

    pub fn get(&self, name: &[u8]) -> Option<&V> {
        let hash = hash_of(name);
        self.leaf(hash).0.iter().find(|it| it.hash == hash && *it.name == *name).map(|it| &it.value)
    }

    pub fn iter(&self) -> impl Iterator<Item = &Item<V>> {
        let mut next = 0;
        let leaves = std::iter::from_fn(move || {
            let (items, after) = (next >> HASH_BITS == 0).then(|| self.leaf(next))?;
            next = after;
            Some(items)
        });
        leaves.flatten()
    }

    /// At least `count` items from a cursor on, and the next cursor, which is 0 at the end.
    pub fn scan(&self, mut cursor: u64, count: usize) -> (Vec<&Item<V>>, u64) {
        let mut found = Vec::new();
        while cursor >> HASH_BITS == 0 {
            if found.len() >= count {
                return (found, cursor);
            }
            let (items, next) = self.leaf(cursor);
            found.extend(items.iter().filter(|it| it.hash >= cursor));
            cursor = next;
        }
        (found, 0)
    }

    /// One of those that [`Self::count`] counts.
    pub fn nth(&self, mut place: usize, only_timed: bool) -> Option<&Item<V>> {
        for child in self.children() {
            match place.checked_sub(child.count(only_timed)) {
                Some(rest) => place = rest,
                None => return child.nth(place, only_timed),
            }
        }
        self.items().iter().filter(|it| !only_timed || it.value.time().is_some()).nth(place)
    }

    /// The item with the least time.
    pub fn earliest(&self) -> Option<&Item<V>> {
        match self.children().iter().find(|it| it.timed > 0 && it.earliest == self.earliest) {
            Some(child) => child.earliest(),
            None => self.items().iter().find(|it| it.value.time() == Some(self.earliest)),
        }
    }

    /// The number of items with an earlier time.
    pub fn count_before(&self, time: u64) -> usize {
        let below = self.children().iter().filter(|it| it.earliest < time).map(|it| it.count_before(time));
        let own = self.items().iter().filter(|it| it.value.time().is_some_and(|own| own < time));
        own.count() + below.sum::<usize>()
    }

    /// Adds, changes or removes the value of a name.
    pub fn edit<T>(&mut self, name: &[u8], change: impl FnOnce(&mut Option<V>) -> T) -> T {
        self.edit_at((hash_of(name), name), HASH_BITS, change)
    }

    fn edit_at<T>(
        &mut self,
        (hash, name): (u64, &[u8]),
        bits: u32,
        change: impl FnOnce(&mut Option<V>) -> T,
    ) -> T {
        let result = match Arc::make_mut(self.node.get_or_insert_with(|| Arc::new(Node::Leaf(Vec::new())))) {
            Node::Branch(children) => {
                children[child_of(hash, bits)].edit_at((hash, name), bits - LEVEL_BITS, change)
            }
            Node::Leaf(items) => {
                let found = items.iter().position(|it| it.hash == hash && *it.name == *name);
                let (known, mut value) =
                    found.map(|at| items.remove(at)).map(|it| (it.name, it.value)).unzip();
                let result = change(&mut value);
                if let Some(value) = value {
                    let is_before = |it: &Item<V>| bits == HASH_BITS || (it.hash, &*it.name) < (hash, name);
                    let at = found.unwrap_or_else(|| items.partition_point(is_before));
                    items.reserve_exact(1);
                    items.insert(at, Item { hash, name: known.unwrap_or_else(|| name.into()), value });
                }
                items.shrink_to_fit();
                result
            }
        };
        self.summarise();
        if self.is_empty() || self.children().is_empty() != is_leaf(self.len(), bits) {
            let mut all = Vec::new();
            self.collect(&mut all);
            all.sort_by(|a, b| (a.hash, &*a.name).cmp(&(b.hash, &*b.name)));
            *self = Self::of_sorted(&all, bits);
        }
        result
    }

    fn collect(&self, all: &mut Vec<Item<V>>) {
        all.extend_from_slice(self.items());
        self.children().iter().for_each(|child| child.collect(all));
    }

    fn of_sorted(items: &[Item<V>], bits: u32) -> Self {
        let start = |child| items.partition_point(|it| child_of(it.hash, bits) < child);
        let child = |child| Self::of_sorted(&items[start(child)..start(child + 1)], bits - LEVEL_BITS);
        let node = match items.len() {
            0 => return Self::default(),
            len if is_leaf(len, bits) => Node::Leaf(items.to_vec()),
            _ => Node::Branch(Box::new(std::array::from_fn(child))),
        };
        let mut trie = Self { node: Some(Arc::new(node)), ..Self::default() };
        trie.summarise();
        trie
    }

    fn summarise(&mut self) {
        let (mut len, mut timed, mut earliest) = (self.items().len() as u32, 0, u64::MAX);
        for time in self.items().iter().filter_map(|it| it.value.time()) {
            (timed, earliest) = (timed + 1, earliest.min(time));
        }
        for child in self.children() {
            (len, timed, earliest) = (len + child.len, timed + child.timed, earliest.min(child.earliest));
        }
        (self.len, self.timed, self.earliest) = (len, timed, earliest);
    }
}

fn is_leaf(len: usize, bits: u32) -> bool {
    len <= LEAF_MAX || bits == 0
}

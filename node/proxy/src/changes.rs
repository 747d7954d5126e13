//! Describes a list of services by its differences from an earlier one. Pure.

use std::cell::LazyCell;
use std::collections::BTreeMap;
use std::ops::Range;

use longshore_core::CowBox;
use serde::{Deserialize, Serialize};

use crate::routes::ServiceRoutes;

type Service = CowBox<ServiceRoutes>;

/// A part of a new list.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Piece {
    /// These services of the earlier list.
    Kept(Range<usize>),
    New(Service),
}

fn key_of(service: &Service) -> (&str, &str) {
    (&service.project, &service.name)
}

/// The pieces from which [`assemble`] makes `new`.
pub(crate) fn pieces(old: &[Service], new: &[Service]) -> Vec<Piece> {
    // Only a list that has gained or lost services needs this index.
    let positions = LazyCell::new(|| BTreeMap::from_iter(old.iter().map(key_of).zip(0..)));
    let mut pieces = Vec::new();
    let mut next = 0;
    for service in new {
        let is_next = old.get(next).is_some_and(|known| known == service || key_of(known) == key_of(service));
        let position = if is_next { Some(next) } else { positions.get(&key_of(service)).copied() };
        next = position.map_or(next, |at| at + 1);

        match (position.filter(|at| old[*at] == *service), pieces.last_mut()) {
            (Some(at), Some(Piece::Kept(kept))) if kept.end == at => kept.end += 1,
            (Some(at), _) => pieces.push(Piece::Kept(at..at + 1)),
            (None, _) => pieces.push(Piece::New(service.clone())),
        }
    }
    pieces
}

/// `None`: the pieces do not fit `old`.
pub(crate) fn assemble(old: &[Service], pieces: Vec<Piece>) -> Option<Vec<Service>> {
    let mut services = Vec::with_capacity(old.len());
    let mut kept_count = 0;
    for piece in pieces {
        match piece {
            Piece::Kept(range) => {
                // Otherwise a short message could name the whole list many times.
                kept_count += old.get(range.clone())?.len();
                if kept_count > old.len() {
                    return None;
                }
                services.extend_from_slice(&old[range]);
            }
            Piece::New(service) => services.push(service),
        }
    }
    Some(services)
}

#[cfg(test)]
mod tests {
    use proptest::collection::btree_map;
    use proptest::prelude::*;

    use super::*;

    /// A service for each name, with one container on the given node.
    fn list(nodes: impl IntoIterator<Item = (u16, u64)>) -> Vec<Service> {
        let service = |(name, node): (u16, u64)| ServiceRoutes {
            name: name.to_string(),
            nodes: vec![node],
            ..Default::default()
        };
        nodes.into_iter().map(|entry| service(entry).into()).collect()
    }

    fn any_list() -> impl Strategy<Value = Vec<Service>> {
        btree_map(0..8_u16, 0..2_u64, 0..8).prop_map(list).prop_shuffle()
    }

    #[test]
    fn services_between_two_changes_are_not_sent() {
        let old = list((0..1_000).map(|name| (name, 1)));
        let mut new = old.clone();
        new[3].nodes = vec![2];
        new.remove(500);
        new.insert(900, list([(1_000, 1)]).remove(0));
        let expected = [
            Piece::Kept(0..3),
            Piece::New(new[3].clone()),
            Piece::Kept(4..500),
            Piece::Kept(501..901),
            Piece::New(new[900].clone()),
            Piece::Kept(901..1_000),
        ];
        assert_eq!(pieces(&old, &new), expected);
    }

    #[test]
    fn pieces_of_another_list_are_refused() {
        let old = list([(0, 1), (1, 1)]);
        assert_eq!(assemble(&old, vec![Piece::Kept(1..3)]), None);
        assert_eq!(assemble(&old, vec![Piece::Kept(0..2), Piece::Kept(0..2)]), None);
    }

    proptest! {
        #![proptest_config(crate::test_cases::seeded())]

        #[test]
        fn the_pieces_give_the_new_list(old in any_list(), new in any_list()) {
            prop_assert_eq!(assemble(&old, pieces(&old, &new)), Some(new));
        }
    }
}

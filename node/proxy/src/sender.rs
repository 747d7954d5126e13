//! Gives a proxy its routes. After the first list, only the services that differ are sent.

use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use parking_lot::Mutex;

use crate::control::{Amendment, List, Request, Setup, call, in_time};
use crate::error::Error;
use crate::routes::{Routes, Status};

/// The node's end of the connection over which its proxy gets routes.
#[derive(Debug)]
pub struct RouteSender {
    folder: PathBuf,
    /// What the proxy has confirmed, with its [`Status::list_id`].
    last: Mutex<Option<(u64, Setup, Arc<Routes>)>>,
}

/// The part of `old` that must be replaced, and by what.
fn difference<'a, T: PartialEq>(old: &[T], new: &'a [T]) -> (Range<usize>, &'a [T]) {
    let is_same = |(old, new): &(&T, &T)| old == new;
    let first = old.iter().zip(new).take_while(is_same).count();
    let last = old[first..].iter().rev().zip(new[first..].iter().rev()).take_while(is_same).count();
    (first..old.len() - last, &new[first..new.len() - last])
}

impl RouteSender {
    /// For the proxy in `folder`.
    pub fn new(folder: PathBuf) -> Self {
        Self { folder, last: Mutex::default() }
    }

    /// Returns the proxy's state. If nothing has changed, it only retries what has failed.
    ///
    /// # Errors
    /// As for [`crate::shut_down`], or if the routes have more than 16 MiB as JSON.
    pub async fn apply(&self, setup: &Setup, routes: &Arc<Routes>) -> Result<Status, Error> {
        let whole = || Request::Apply(Box::new(List { setup: setup.clone(), routes: Routes::clone(routes) }));
        let status = in_time(async {
            match self.amend(setup, routes).await {
                Some(status) => Ok(status),
                None => call(&self.folder, &whole()).await,
            }
        })
        .await?;
        *self.last.lock() = status.list_id.map(|id| (id, setup.clone(), Arc::clone(routes)));
        Ok(status)
    }

    /// `None` also if a proxy of an earlier release has taken over.
    async fn amend(&self, setup: &Setup, routes: &Arc<Routes>) -> Option<Status> {
        let (of, last_setup, last) = self.last.lock().take()?;
        let change = (last_setup != *setup || last != *routes).then(|| {
            let (gone, new) = difference(&last.services, &routes.services);
            (gone, Box::new(List { setup: setup.clone(), routes: routes.with_services(new.to_vec()) }))
        });
        call(&self.folder, &Request::Amend(Amendment { of, change })).await.ok()?
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;

    use super::*;

    #[test]
    fn what_both_lists_begin_and_end_with_is_left_out() {
        assert_eq!(difference(b"abcde", b"abxye"), (2..4, &b"xy"[..]));
    }

    proptest::proptest! {
        #![proptest_config(crate::test_cases::seeded())]

        #[test]
        fn the_difference_gives_the_new_list(mut old in vec(0..2, 0..6), new in vec(0..2, 0..6)) {
            let (gone, added) = difference(&old, &new);
            old.splice(gone, added.iter().copied());
            assert_eq!(old, new);
        }
    }
}

//! Hooks for planted bugs (mutants). The simulation activates one at a time and must detect it,
//! which tests its checkers.
//!
//! A hook is one line in production code: `mutant!("name" => faulty statement)`. Without the
//! feature `mutants` it expands to nothing. With the feature, the statement runs only after
//! [`select`] chose its name, which only the simulation does. The names are in
//! `simulation/src/mutants/list.rs`.
//!
//! This crate depends on no other crate of the workspace, so that all can use it.
//! Must never: be enabled by default.

/// `mutant!("name" => statement)` runs the statement if that mutant is selected.
#[cfg(feature = "mutants")]
#[macro_export]
macro_rules! mutant {
    ($name:literal => $bug:expr) => {
        if $crate::is_active($name) {
            $bug;
        }
    };
}

/// `mutant!("name" => statement)` expands to nothing in this build.
#[cfg(not(feature = "mutants"))]
#[macro_export]
macro_rules! mutant {
    ($name:literal => $bug:expr) => {};
}

#[cfg(feature = "mutants")]
mod active {
    use std::cell::Cell;

    thread_local! {
        /// Per thread: a simulated run is one thread, so parallel runs do not affect each other.
        static ACTIVE: Cell<Option<&'static str>> = const { Cell::new(None) };
        static HELD_BACK: Cell<Option<(u64, Vec<u8>)>> = const { Cell::new(None) };
    }

    /// Selects the mutant of this thread; `None` selects none.
    pub fn select(name: Option<&'static str>) {
        ACTIVE.set(name);
    }

    /// Whether this mutant is selected on this thread.
    pub fn is_active(name: &str) -> bool {
        ACTIVE.get() == Some(name)
    }

    /// For a mutant that splits one step into two. The first call with a key keeps the bytes and
    /// returns true. The second one puts them back, although they may be outdated by then.
    pub fn hold_back(key: u64, bytes: &mut [u8]) -> bool {
        match HELD_BACK.take() {
            Some((held_key, held)) if held_key == key => {
                bytes.copy_from_slice(&held);
                false
            }
            _ => {
                HELD_BACK.set(Some((key, bytes.to_vec())));
                true
            }
        }
    }
}

#[cfg(feature = "mutants")]
pub use active::{hold_back, is_active, select};

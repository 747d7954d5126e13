//! Points in a target. All but [`adoption`] works without a node.
//!
//! | Module | Job |
//! |---|---|
//! | [`source`] | reads a root, packs and chunks |
//! | [`salvage`] | lists files and writes tars, without the damaged files |
//! | [`portable`] | decrypts a point for another fleet |
//! | [`adoption`] | makes that a point of this fleet |

mod adoption;
mod portable;
mod salvage;
mod source;

pub(crate) use self::source::TargetSource;

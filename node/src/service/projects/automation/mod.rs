//! The API's side of automatic deploys: what users ask for, and the checks and deploys that
//! `background/deploys` calls.

mod git;
mod requests;
mod updates;

pub(in crate::service) use self::git::{FollowedCommit, open_secret};
pub(in crate::service) use self::updates::Asker;

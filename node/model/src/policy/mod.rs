//! The policy of a fleet: which images it may use, what it refuses in names and variables, and how
//! much a session may do.
//!
//! ```text
//! file -> Policy::parse -> Policy -> CompiledPolicy::new -> CompiledPolicy -> decide -> Decision
//! ```
//!
//! The API, the gateway, `policy test` and `policy replay` share these functions, so they always
//! agree. Must never: look up a host name. The engine looks it up again later, and can get another
//! answer.

mod credentials;
mod decision;
mod document;
mod error;
mod index;
mod limits;
mod mounts;
mod parse;
mod pattern;
mod reader;
mod sessions;
mod suggest;
mod text;
mod window;

pub use credentials::has_credential;
pub use decision::{CompiledPolicy, Decision, Needs, Violation, check_texts, decide, recheck};
pub use document::{
    AuditSettings, Check, DOCUMENT_BYTES_MAX, FORMAT, ImageAction, ImageRule, ImageSettings, Mode, Policy,
    ReferenceChecks, WhenFull,
};
pub use error::{Mistake, PolicyError};
pub use limits::{Limit, LimitReached, Limits, RATE_COUNT_MAX, Rate, RateError};
pub use mounts::{MountError, MountRule};
pub use parse::no_break_space;
pub(crate) use pattern::canonical;
pub use pattern::{ImagePattern, PatternError};
pub use sessions::{SessionRule, SessionRules};
pub use suggest::{suggest, suggest_sessions};
pub use text::{Location, Place, Text};
pub use window::{RetryAfter, SlidingWindow};

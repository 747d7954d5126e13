//! Shows forecasts and simulated runs to people: as sentences, as tables, and as a timeline.

mod page;
pub mod timeline;
pub mod words;

pub use self::page::page;

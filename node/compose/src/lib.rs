//! Reads Docker Compose files into a [`Project`].
//!
//! Each file is parsed into a tree (`yaml`), checked and interpolated (`schema`, `normalize`), and
//! merged with the others (`model`, `merge`). The services of the active profiles are then read
//! from the result (`service`), with what they use (`resources`).
//!
//! Must never: use the network, or accept a key and then ignore it in silence.

mod checks;
mod context;
mod dotenv;
mod error;
mod extension;
mod files;
mod interpolate;
mod jobs;
mod limits;
mod load;
mod merge;
mod model;
mod normalize;
mod paths;
mod place;
mod placeholders;
mod project;
mod protection;
mod render;
mod resources;
mod root;
mod scalars;
mod schema;
mod scope;
mod service;
mod shape;
#[cfg(test)]
mod tests;
mod text;
mod traefik;
mod tree;
mod web;
mod words;
mod yaml;

pub use error::Error;
pub use load::{Input, load, locate, merged, project_name};
pub use placeholders::Placeholders;
pub use project::*;
pub use protection::{Consistency, Failover, Offsite, Protection, Retention};
pub use scalars::refuse_capital_m;
pub use text::read_bounded;
pub use web::*;
pub use words::split_command;

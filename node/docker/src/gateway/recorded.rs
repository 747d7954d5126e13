//! Requests that real clients sent to a mock engine, for the tests of this module.
//!
//! "From its types": not recorded, but written from the Go types of that client.

use serde::Deserialize;
use serde_json::Value;

use super::request::{ApiVersion, Request};

#[derive(Deserialize)]
pub(super) struct Recorded {
    pub(super) client: String,
    method: String,
    uri: String,
    /// If it was JSON.
    pub(super) body: Option<Value>,
}

impl Recorded {
    pub(super) fn all() -> Vec<Self> {
        let lines = include_str!("recorded_requests.jsonl").lines();
        lines.map(|line| serde_json::from_str(line).unwrap()).collect()
    }

    pub(super) fn request(&self) -> Request {
        parse(&self.method, &self.uri).unwrap_or_else(|error| panic!("{}: {error}", self.name()))
    }

    pub(super) fn name(&self) -> String {
        format!("{} {} of {}", self.method, self.uri, self.client)
    }
}

pub(super) fn parse(method: &str, uri: &str) -> Result<Request, super::Refusal> {
    let (path, query) = uri.split_once('?').map_or((uri, None), |(path, query)| (path, Some(query)));
    Request::parse(method, path, query, ApiVersion::NEWEST)
}

//! The servers outside a simulated fleet. No host has a route to them.

use futures_util::future::BoxFuture;
use longshore_node::ports::{CommitDeploy, GitAccess, GitError, GitHead, GitRemotes, WebRequest, Webhooks};

const NO_ROUTE: &str = "the network is unreachable";

pub(crate) struct Unreachable;

impl GitRemotes for Unreachable {
    fn head<'a>(&'a self, _: &'a GitAccess) -> BoxFuture<'a, Result<GitHead, String>> {
        Box::pin(async { Err(NO_ROUTE.to_owned()) })
    }

    fn deploy<'a>(&'a self, _: &'a GitAccess, _: CommitDeploy) -> BoxFuture<'a, Result<(), GitError>> {
        Box::pin(async { Err(GitError::Passing(NO_ROUTE.to_owned())) })
    }
}

impl Webhooks for Unreachable {
    fn call(&self, _: WebRequest) -> BoxFuture<'_, Result<u16, String>> {
        Box::pin(async { Err(NO_ROUTE.to_owned()) })
    }
}

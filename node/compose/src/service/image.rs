//! Reads a service's `image`, its `platform` and its `pull_policy`.

use super::options;
use crate::error::Result;
use crate::project::Service;
use crate::scalars::milliseconds;
use crate::tree::Node;

/// Finds only what a variable that is not set leaves behind; the engine knows the whole grammar.
pub(super) fn name(node: &Node) -> Result<String> {
    let text = node.text();
    // `docker images` shows 12 digits of an id.
    if (12..=64).contains(&text.len()) && text.chars().all(|c| matches!(c, '0'..='9' | 'a'..='f')) {
        return Ok(format!("sha256:{text}"));
    }
    match text.split(['/', ':', '@']).any(str::is_empty) && !text.starts_with('[') {
        true => Err(node.invalid("is not the name of an image; write one such as nginx:1.27")),
        false => Ok(text.to_owned()),
    }
}

pub(super) fn platform(service: &Node) -> Option<String> {
    let usual = service.place.origin.variables.get("DOCKER_DEFAULT_PLATFORM").filter(|it| !it.is_empty());
    service.string("platform").or(usual.cloned())
}

pub(super) fn add_policy(node: &Node, service: &mut Service) -> Result<()> {
    options::add(&mut service.options, "platform", platform(node));
    let Some(policy) = node.given("pull_policy") else { return Ok(()) };
    service.pull_after_ms = match policy.text() {
        "daily" => milliseconds("1d").ok(),
        "weekly" => milliseconds("1w").ok(),
        "refresh" => node.parsed("pull_refresh_after", milliseconds)?,
        other => other.strip_prefix("every_").and_then(|period| milliseconds(period).ok()),
    };
    let option = match policy.text() {
        _ if service.pull_after_ms.is_some() => "always",
        word @ ("always" | "never" | "missing") => word,
        "if_not_present" | "refresh" => "missing",
        "build" => {
            service.always_builds = true;
            return Ok(());
        }
        _ => return Err(policy.invalid("is not a policy; write always, missing, never, build or daily")),
    };
    options::add(&mut service.options, "pull", [option.to_owned()]);
    Ok(())
}

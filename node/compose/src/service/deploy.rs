//! Reads `deploy`, and the older keys that say the same: `restart`, `scale` and the limits.

use super::options;
use crate::context::Context;
use crate::error::Result;
use crate::project::{Copies, Placement, Restart, Service, Update};
use crate::scalars::{Parsed, bytes, count, cpu_millis, integer, milliseconds};
use crate::tree::Node;

pub(super) fn add(context: &Context, node: &Node, service: &mut Service) -> Result<()> {
    // To the engine, a limit of 0 is no limit.
    let memory = either(node, "mem_limit", "deploy.resources.limits.memory", bytes)?;
    service.memory_bytes = memory.filter(|bytes| *bytes > 0);
    let cpus = either(node, "cpus", "deploy.resources.limits.cpus", cpu_millis)?;
    service.cpu_millis = cpus.filter(|millis| *millis > 0);
    let pids = either(node, "pids_limit", "deploy.resources.limits.pids", integer)?;
    options::add(&mut service.options, "pids-limit", pids.map(|pids| pids.to_string()));
    let reserved = either(node, "mem_reservation", "deploy.resources.reservations.memory", bytes)?;
    options::add(&mut service.options, "memory-reservation", reserved.map(|bytes| bytes.to_string()));
    (service.restart, service.restarts_max) = restart(context, node)?;
    service.copies = copies(node)?;
    if let Some(config) = node.find("deploy.update_config") {
        service.update = update(context, config)?;
    }
    for constraint in node.list("deploy.placement.constraints") {
        constrain(context, constraint, &mut service.placement)?;
    }
    Ok(())
}

/// A setting that has two keys. If both are given, they must agree.
fn either<T: PartialEq>(
    node: &Node,
    old: &str,
    new: &str,
    parser: fn(&str) -> Parsed<T>,
) -> Result<Option<T>> {
    match (node.parsed(old, parser)?, node.parsed(new, parser)?) {
        (Some(a), Some(b)) if a != b => {
            Err(node.get(old).unwrap_or(node).error(format!("`{new}` has another value; remove one of them")))
        }
        (a, b) => Ok(a.or(b)),
    }
}

/// The policy, and its limit. As in Docker, a limit of 0 is none.
fn restart(context: &Context, service: &Node) -> Result<(Restart, Option<u32>)> {
    let (policy, limit) = match service.given("deploy.restart_policy.condition").or(service.given("restart"))
    {
        Some(node) => policy(node)?,
        // The default condition of a policy is `any`.
        None => (service.find("deploy.restart_policy").map_or(Restart::No, |_| Restart::Always), 0),
    };
    let limit = match service.given("deploy.restart_policy.max_attempts") {
        Some(attempts) if policy == Restart::OnFailure => attempts.parse(count)?,
        Some(attempts) => {
            attempts.note(context, "this has no effect without `condition: on-failure`");
            0
        }
        None => limit,
    };
    Ok((policy, (limit > 0).then_some(limit)))
}

fn policy(node: &Node) -> Result<(Restart, u32)> {
    match (node.text(), node.text().strip_prefix("on-failure:").map(count)) {
        ("no" | "none" | "false", _) => Ok((Restart::No, 0)),
        ("always" | "unless-stopped" | "any", _) => Ok((Restart::Always, 0)),
        ("on-failure", _) => Ok((Restart::OnFailure, 0)),
        (_, Some(Ok(limit))) => Ok((Restart::OnFailure, limit)),
        _ => Err(node.invalid("is not a restart policy; write no, always, on-failure or unless-stopped")),
    }
}

fn copies(service: &Node) -> Result<Copies> {
    let replicas = either(service, "scale", "deploy.replicas", count)?;
    let Some(mode) = service.given("deploy.mode").filter(|mode| mode.text() != "replicated") else {
        return Ok(replicas.map(Copies::Replicas).unwrap_or_default());
    };
    match mode.text() {
        "global" if replicas.is_some() => {
            Err(mode.error("`global` means one on each host; remove `replicas`"))
        }
        "global" => Ok(Copies::Global),
        "replicated-job" | "global-job" => {
            Err(mode.refuse("jobs are Swarm's; `restart: no` runs a service once"))
        }
        _ => Err(mode.invalid("is not a mode; write replicated or global")),
    }
}

fn update(context: &Context, node: &Node) -> Result<Update> {
    if let Some(action) = node.given("failure_action").filter(|action| action.text() != "rollback") {
        action.note(context, "this has no effect: a failed update is always rolled back");
    }
    let stops_first = |order: &str| match order {
        "stop-first" | "start-first" => Ok(order == "stop-first"),
        _ => Err("is not an order; write start-first or stop-first"),
    };
    Ok(Update {
        parallelism: node.parsed("parallelism", count)?,
        delay_ms: node.parsed("delay", milliseconds)?,
        monitor_ms: node.parsed("monitor", milliseconds)?,
        stops_first: node.parsed("order", stops_first)?,
    })
}

fn constrain(context: &Context, node: &Node, placement: &mut Placement) -> Result<()> {
    let unsupported = || node.refuse("only node.hostname, node.labels.KEY and node.platform with `==` work");
    if node.text().trim_start().starts_with("node.role") {
        node.note(context, "`node.role` has no effect: all hosts have the same role");
        return Ok(());
    }
    let (key, value) = node.text().split_once("==").ok_or_else(unsupported)?;
    let value = value.trim();
    let earlier = match key.trim() {
        _ if value.is_empty() => return Err(node.invalid("has no value; write KEY == VALUE")),
        "node.hostname" => placement.node.replace(value.to_owned()),
        "node.platform.arch" => placement.arch.replace(value.to_owned()),
        "node.platform.os" if value == "linux" => None,
        key => {
            let label = key.strip_prefix("node.labels.").ok_or_else(unsupported)?;
            placement.labels.insert(label.to_owned(), value.to_owned())
        }
    };
    match earlier.is_some_and(|earlier| earlier != value) {
        true => Err(node.invalid("contradicts an earlier constraint; remove one of them")),
        false => Ok(()),
    }
}

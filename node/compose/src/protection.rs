//! Reads the top-level `x-longshore`: the project's backups, mirror and failover.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use crate::error::Result;
use crate::scalars::{Parsed, boolean, bytes, duration, milliseconds};
use crate::tree::Node;

/// The largest image that a node creates.
const MIRROR_BYTES_MAX: u64 = 16 << 40;
/// A smaller size is a number whose unit was forgotten.
const MIRROR_BYTES_MIN: u64 = 1 << 20;
/// The waits before a failover that a fleet accepts.
const WAIT_MS: RangeInclusive<u64> = 10_000..=3_600_000;

/// When the containers without data leave a host that does not respond.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Failover {
    #[default]
    Auto,
    After(Duration),
    /// Never by themselves.
    Manual,
}

/// What `longshore project set` can say. `None`: the file does not say it. The node checks limits.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Protection {
    /// `backup` as a single value.
    pub backup: Option<bool>,
    pub schedule: Retention,
    pub keep_ms: Option<u64>,
    pub pause_ms: Option<u64>,
    pub consistency: Option<Consistency>,
    pub quota_bytes: Option<u64>,
    pub offsite: Option<Offsite>,
    pub drill_ms: Option<u64>,
    pub max_loss_ms: Option<u64>,
    pub wait_ms: Option<u64>,
    pub is_warm: Option<bool>,
    /// `failover` is a single value, which concerns only projects without data.
    pub has_plain_failover: bool,
    /// That value is `manual`, which also holds for a mirror.
    pub has_manual_failover: bool,
    pub is_mirrored: bool,
    pub mirror_bytes: Option<u64>,
    pub ttl_ms: Option<u64>,
    pub labels: BTreeMap<String, String>,
    pub state: BTreeMap<String, String>,
}

/// How often backups are taken or copied, and how many periodic ones stay.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Retention {
    pub every_ms: Option<u64>,
    pub hourly: Option<u16>,
    pub daily: Option<u16>,
    pub monthly: Option<u16>,
}

/// Copies outside the fleet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Offsite {
    pub target: Option<String>,
    pub schedule: Retention,
}

/// How the containers are kept from writing while a backup ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Consistency {
    Pause,
    Stop,
    Clone,
}

fn failover(text: &str) -> Parsed<Failover> {
    match text.trim().to_lowercase().as_str() {
        "auto" => Ok(Failover::Auto),
        "manual" => Ok(Failover::Manual),
        time => {
            duration(time).map(Failover::After).map_err(|_| "is not auto, manual or a duration such as 2m")
        }
    }
}

fn consistency(text: &str) -> Parsed<Consistency> {
    match text.trim().to_lowercase().as_str() {
        "pause" => Ok(Consistency::Pause),
        "stop" => Ok(Consistency::Stop),
        "clone" => Ok(Consistency::Clone),
        _ => Err("is not pause, stop or clone"),
    }
}

fn is_warm(text: &str) -> Parsed<bool> {
    match text.trim().to_lowercase().as_str() {
        "warm" => Ok(true),
        "cold" => Ok(false),
        _ => Err("is neither warm nor cold"),
    }
}

fn wants_backups(text: &str) -> Parsed<bool> {
    boolean(text).map_err(|_| "is neither true nor false; for a schedule, write `backup: {every: 10m}`")
}

fn wants_mirror(text: &str) -> Parsed<bool> {
    boolean(text).map_err(|_| "is neither true nor false; to reserve space, write `mirror: {size: 50g}`")
}

fn wait_ms(text: &str) -> Parsed<u64> {
    let wait_ms = milliseconds(text)?;
    if WAIT_MS.contains(&wait_ms) { Ok(wait_ms) } else { Err("is not between 10s and 1h") }
}

fn mirror_size(text: &str) -> Parsed<u64> {
    let size = bytes(text).map_err(|_| "is not a size; write one such as 50g")?;
    match size {
        ..MIRROR_BYTES_MIN => Err("is less than any mirror has; write a size with its unit, such as 50g"),
        MIRROR_BYTES_MIN..=MIRROR_BYTES_MAX => Ok(size),
        _ => Err("is more than a mirror can have; write at most 16t"),
    }
}

fn is_mirrored(mirror: Option<&Node>) -> Result<bool> {
    match mirror {
        Some(value) if value.is_text() => value.parse(wants_mirror),
        Some(value) if value.is_null() => {
            Err(value.place.error("x-longshore.mirror has no value; write `mirror: true`".to_owned()))
        }
        keys => Ok(keys.is_some()),
    }
}

fn backups(text: &str) -> Parsed<u16> {
    text.trim().parse().map_err(|_| "is not a number of backups; write one such as 7")
}

fn retention(node: &Node) -> Result<Retention> {
    Ok(Retention {
        every_ms: node.parsed("every", milliseconds)?,
        hourly: node.parsed("hourly", backups)?,
        daily: node.parsed("daily", backups)?,
        monthly: node.parsed("monthly", backups)?,
    })
}

fn offsite(node: &Node) -> Result<Offsite> {
    let target = node.get("target").map(|_| node.required("target")).transpose()?;
    let target = target.map(|name| name.text().trim().to_ascii_lowercase());
    let schedule = retention(node)?;
    if target.as_deref() == Some("none") && schedule != Retention::default() {
        return Err(node.error("with `none`, nothing is copied; remove the other keys"));
    }
    Ok(Offsite { target, schedule })
}

/// When the containers without data leave a silent host.
pub(crate) fn failover_without_data(model: &Node) -> Result<Failover> {
    // Beside a mirror, `manual` asks for `project failover`. That must bring back all services, so
    // those without data must not wait for `node rm`.
    let protection = protection(model)?;
    if protection.is_mirrored && protection.has_manual_failover {
        return Ok(Failover::Auto);
    }
    let plain = model.find("x-longshore.failover").filter(|node| node.is_text());
    let node = plain.or(model.find("x-longshore.failover.without_data"));
    Ok(node.map(|node| node.parse(failover)).transpose()?.unwrap_or_default())
}

pub(crate) fn protection(model: &Node) -> Result<Protection> {
    let absent = Node::default();
    let all = model.get("x-longshore").unwrap_or(&absent);
    let backup = all.get("backup").unwrap_or(&absent);
    let failover = all.get("failover").unwrap_or(&absent);
    Ok(Protection {
        backup: backup.is_text().then(|| backup.parse(wants_backups)).transpose()?,
        schedule: retention(backup)?,
        keep_ms: backup.parsed("keep", milliseconds)?,
        pause_ms: backup.parsed("pause", milliseconds)?,
        consistency: backup.parsed("consistency", consistency)?,
        quota_bytes: backup.parsed("quota", bytes)?,
        offsite: backup.get("offsite").map(offsite).transpose()?,
        drill_ms: backup.parsed("drill", milliseconds)?,
        max_loss_ms: failover.parsed("max_loss", milliseconds)?,
        wait_ms: failover.parsed("wait", wait_ms)?,
        is_warm: failover.parsed("standby", is_warm)?,
        has_plain_failover: failover.is_text(),
        has_manual_failover: failover.is_text() && failover.parse(self::failover)? == Failover::Manual,
        is_mirrored: is_mirrored(all.entry("mirror"))?,
        mirror_bytes: all.get("mirror").unwrap_or(&absent).parsed("size", mirror_size)?,
        ttl_ms: all.parsed("ttl", milliseconds)?,
        labels: all.pairs("labels"),
        state: all.pairs("state"),
    })
}

//! Reads what a service does besides running: `pre_start`, updates of its image, and a job's triggers.

use super::{hook, image};
use crate::error::Result;
use crate::jobs::is_job;
use crate::project::{Copies, ImageUpdates, Restart, Routine, Schedule, Service, Triggers};
use crate::scalars::{boolean, milliseconds};
use crate::scope::Scope;
use crate::tree::Node;

/// What a container that runs once has no use for. A job often extends a service that has them.
const NOT_FOR_JOBS: [&str; 7] =
    ["container_name", "healthcheck", "ports", "post_start", "pre_start", "pre_stop", "restart"];

fn schedule(node: &Node) -> Result<Schedule> {
    let queues = node.parsed("concurrency", |text| match text {
        "forbid" | "queue" => Ok(text == "queue"),
        _ => Err("is neither forbid nor queue"),
    })?;
    let skips_missed = node.parsed("missed_fires", |text| match text {
        "one" | "skip" => Ok(text == "skip"),
        _ => Err("is neither one nor skip"),
    })?;
    Ok(Schedule {
        place: format!("{}: {}", node.place, node.path),
        cron: node.required("cron")?.text().to_owned(),
        timezone: node.string("timezone").unwrap_or_default(),
        queues: queues.unwrap_or(false),
        skips_missed: skips_missed.unwrap_or(false),
    })
}

fn updates(node: &Node, service: &Service) -> Result<ImageUpdates> {
    if service.image.as_ref().is_none_or(|image| image.contains('@')) {
        return Err(node.error("only an `image` with a tag and without a digest can be updated"));
    }
    let is_scheduled = ["cron", "timezone", "min_age"].iter().any(|key| node.get(key).is_some());
    Ok(ImageUpdates {
        schedule: is_scheduled.then(|| schedule(node)).transpose()?,
        min_age_ms: node.parsed("min_age", milliseconds)?.unwrap_or(0),
        skips_point: node.parsed("point", boolean)? == Some(false),
    })
}

fn time_limit(text: &str) -> std::result::Result<u64, &'static str> {
    Some(milliseconds(text)?)
        .filter(|ms| *ms >= 1_000)
        .ok_or("is less than a second; write a limit such as 2h")
}

pub(super) fn add(scope: &Scope<'_>, node: &Node, service: &mut Service) -> Result<()> {
    let step =
        |node: &Node| Ok((node.given("image").map(image::name).transpose()?, hook(scope.context, node)?));
    service.routine = Routine {
        job: None,
        pre_start: node
            .list("pre_start")
            .iter()
            .chain(node.get("x-pre_deploy"))
            .map(step)
            .collect::<Result<_>>()?,
        timeout_ms: node
            .parsed("x-longshore.timeout", time_limit)?
            .or(node.parsed("x-pre_deploy.timeout", time_limit)?),
        update: node.find("x-longshore.update").map(|node| updates(node, service)).transpose()?,
    };
    if let Some(job) =
        service.depends_on.keys().find(|name| scope.definition("services", name).is_some_and(is_job))
    {
        let message = format!("{job} is a job, and nothing can wait for one; make it a hook of `pre_start`");
        return Err(node.get("depends_on").unwrap_or(node).error(message));
    }
    match node.get("triggers") {
        _ if is_job(node) => make_job(scope, node, service),
        Some(triggers) => Err(triggers.error("only a job has triggers; move it under the top-level `jobs`")),
        None => Ok(()),
    }
}

fn make_job(scope: &Scope<'_>, node: &Node, job: &mut Service) -> Result<()> {
    let schedules: Vec<Schedule> =
        node.list("triggers.schedule").iter().map(schedule).collect::<Result<_>>()?;
    let refuses_manual = node.parsed("triggers.manual", boolean)? == Some(false);
    if refuses_manual && schedules.is_empty() {
        return Err(node.error("it would never run; give it `triggers.schedule`, or remove `manual: false`"));
    }
    for own in NOT_FOR_JOBS.iter().filter_map(|key| node.get(key)).filter(|it| is_job(it)) {
        own.note(scope.context, "this has no effect in a job");
    }
    (job.container_name, job.ports, job.post_start, job.pre_stop, job.routine.pre_start) = Default::default();
    (job.copies, job.restart, job.scratch) = (Copies::Replicas(0), Restart::No, vec!["/".to_owned()]);
    (job.web, job.point) = Default::default();
    job.routine.job = Some(Triggers { schedules, refuses_manual });
    Ok(())
}

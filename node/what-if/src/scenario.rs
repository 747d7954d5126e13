//! The fleet's shape as a file for the simulator. Must never: write a name of the fleet.

use std::collections::BTreeSet;

use longshore_model::projects::Service;

use crate::fleet::{Application, Fleet};

/// A simulation takes seconds for each.
const PROJECTS_MAX: usize = 32;
/// Between two points of a simulated project.
const SIMULATED_EVERY_MS: u64 = 10_000;

/// In TOML.
pub fn scenario(fleet: &Fleet) -> String {
    let hosts = &fleet.hosts.candidates;
    let known = Vec::from_iter(BTreeSet::from_iter(hosts.iter().map(|it| &it.zone)));
    let zones = hosts
        .iter()
        .filter(|_| known.len() > 1)
        .map(|it| format!("z{}", known.partition_point(|zone| **zone <= it.zone)));
    let replicas = fleet.groups.values().skip(1).map(|it| it.voters.len()).max().filter(|_| hosts.len() > 2);
    let mut text = format!(
        "description = \"A fleet like yours, and not your fleet: replicas, leaders and holders lie elsewhere.\"\n\n\
         [fleet]\nhosts = {}\nzones = {:?}\nring = {{ groups = {}, replication = {} }}\nfault_ms = 90_000\ndraws_faults = true\n",
        hosts.len(),
        Vec::from_iter(zones),
        fleet.groups.len() - 1,
        replicas.unwrap_or(3),
    );
    // One of each kind comes first.
    let (mut kinds, all) = (BTreeSet::new(), fleet.applications.iter().map(|it| (kind_of(it), it)));
    let (first, rest): (Vec<_>, Vec<_>) = all.partition(|(kind, _)| kinds.insert(kind.clone()));
    for (number, (kind, it)) in (1..=PROJECTS_MAX).zip(first.into_iter().chain(rest)) {
        let home = it.home().or(it.copy.project().and_then(|it| it.home)).or(it.nodes().next());
        let on = hosts.iter().position(|host| Some(host.node) == home).unwrap_or(0) + 1;
        text += &format!("\n[[project]]\nname = \"p{number}\"\non = {on}\n{kind}");
    }
    text
}

fn kind_of(it: &Application) -> String {
    let (project, session) = (it.copy.project(), it.copy.session());
    let services = project.map_or(&[][..], |it| &it.services);
    let any = |is: &dyn Fn(&Service) -> bool| services.iter().any(is);
    let (has_data, has_web) = (!it.copy.stateful().is_empty(), any(&|it| it.is_spread(services)));
    let has_worker = any(&|it| it.has_replicas() && it.pins().is_empty() && !it.is_spread(services));
    let every_ms = session.and_then(|it| it.policy).filter(|_| has_data).map(|it| it.every_ms);
    // The scenarios have no mirrors.
    let failover = session.and_then(|it| it.failover.as_ref()).filter(|auto| !auto.allows_no_loss());
    let protection = match every_ms.zip(failover) {
        // The schedule is shortened, and the lease is not.
        Some((every_ms, auto)) => {
            let ms =
                (auto.max_loss_ms.saturating_sub(every_ms) + SIMULATED_EVERY_MS).min(6 * SIMULATED_EVERY_MS);
            format!("protection.failover.max_loss_ms = {ms}")
        }
        None => "protection = \"points\"".to_owned(),
    };
    let lines = [
        (has_data, "database = \"named\""),
        (every_ms.is_some(), &protection),
        (has_worker || !(has_data || has_web), "worker = true"),
        (has_web, "web = true"),
        (has_web && any(&|it| !it.web.routes.is_empty()), "has_names = true"),
        (has_data && any(&|it| !it.shares.is_empty()), "sidecar = true"),
        (!has_data && project.is_some_and(|it| it.is_exclusive()), "is_exclusive = true"),
        (any(&|service| project.is_some_and(|it| it.is_job(&service.name))), "job_ms = 1_000"),
        (any(&Service::is_on_demand), "routine.report_ms = 1_000"),
        ((has_data || has_worker) && any(&|it| !it.routine.pre_start.is_empty()), "routine.hook_ms = 1_000"),
    ];
    lines.into_iter().filter(|(holds, _)| *holds).map(|(_, line)| format!("{line}\n")).collect()
}

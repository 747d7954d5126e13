//! The operator of the profile `what-if`: asks, lets the event happen, and types the printed fixes.

use std::collections::BTreeSet;
use std::time::Duration;

use longshore_api::client::Client;
use longshore_api::types::*;

use super::request::Version;
use super::{Operator, POLL, shell, watch};
use crate::observation::applications::*;
use crate::plan::applications::Protection;
use crate::plan::what_if::Question;
use crate::plan::{HostId, ScheduledFault};
use crate::runtime::sleep_global;

/// For a first point, and its standby.
const FIX_TIME: Duration = Duration::from_secs(5);
/// Longer than any failover, so that one which was not foretold shows.
const WATCHED: Duration = Duration::from_secs(20);
const RETURN_POLLS: u32 = 120;

impl Operator<'_> {
    pub(super) async fn try_forecast(&self, question: &Question) -> Result<(), String> {
        sleep_global(Duration::from_millis(question.after_ms)).await;
        let (_, client) = self.any_node().ok_or("no node works")?;
        let holders = if question.hits_holders { self.home_and_holders(&client).await } else { None };
        let question = &Question { hosts: holders.unwrap_or_else(|| question.hosts.clone()), ..*question };
        let next = Version { number: 1, has_second_volume: question.fixes, ..Version::default() };
        let mut forecast = self.foresee(&client, question, next).await?;
        // The free memory of a simulated host is drawn anew every few seconds.
        let fixed = Vec::from_iter(
            forecast
                .findings
                .iter()
                .filter(|it| question.fixes && it.now.is_some() && it.kind != FindingKind::NoRoom)
                .cloned(),
        );
        if !fixed.is_empty() {
            for line in BTreeSet::from_iter(fixed.iter().flat_map(|it| &it.now)) {
                self.type_fix(&client, line).await;
            }
            sleep_global(FIX_TIME).await;
            forecast = self.foresee(&client, question, next).await?;
            let stay = forecast
                .findings
                .iter()
                .filter(|new| fixed.iter().any(|old| (old.kind, &old.project) == (new.kind, &new.project)));
            stay.for_each(|it| self.tell(AppEvent::Followed(Err(format!("after its fix: {}", it.what)))));
        }
        self.tell(AppEvent::Foretold(Box::new(forecast.clone())));
        self.world
            .run_faults(&Vec::from_iter(
                question.faults().into_iter().map(|fault| ScheduledFault { at_ms: 0, fault }),
            ))
            .await;
        if question.event == WhatIfEvent::Deploy {
            let shape = &self.load.projects[0];
            self.tell(AppEvent::Commanded { project: shape.name.clone() });
            self.deploy(&client, shape, next, None).await.map_err(|error| error.to_string())?;
            self.settle(&shape.name).await;
        } else {
            sleep_global(WATCHED).await;
        }
        let is_left = |host: &HostId| !forecast.hosts.contains(&format!("h{host}"));
        let client = (1..=self.world.host_count()).find(is_left).and_then(|host| self.world.client(host));
        self.tell(AppEvent::Watched);
        let Some(client) = client else { return Ok(()) };
        self.tell(AppEvent::Unreadable(self.unreadable_groups(&client).await));
        self.act_afterwards(&client, &forecast).await;
        Ok(())
    }

    /// Of the first project that has a point.
    async fn home_and_holders(&self, client: &Client) -> Option<Vec<HostId>> {
        let shape = self.load.projects.iter().find(|it| it.protection != Protection::None)?;
        let view = client.inspect_session(&shape.name).await.ok()?;
        let holders = view.newest?.holders.into_iter().map(|it| it.node);
        BTreeSet::from_iter(holders.chain(view.home)).iter().map(|it| self.world.host_named(it)).collect()
    }

    async fn foresee(&self, client: &Client, question: &Question, next: Version) -> Result<Forecast, String> {
        let hosts = Vec::from_iter(question.hosts.iter().map(|it| format!("h{it}"))).join(",");
        let (query, shape) = (
            WhatIfQuery { event: question.event, hosts: Some(hosts), ..WhatIfQuery::default() },
            &self.load.projects[0],
        );
        let report = match question.event {
            WhatIfEvent::Deploy => client.what_if_deploy(&shape.name, &query, &next.request(shape)).await,
            _ => client.what_if(&query).await,
        };
        Ok(report.map_err(|error| format!("no forecast: {error}"))?.forecasts.swap_remove(0))
    }

    async fn type_fix(&self, client: &Client, line: &str) {
        let typed = shell::run(client.clone(), line).await;
        self.tell(AppEvent::Followed(typed.and_then(|it| {
            if it.is_done { Ok(line.to_owned()) } else { Err(format!("`{line}` fails: {}", it.text)) }
        })));
    }

    /// It reads a key of each group, and the nodes.
    async fn unreadable_groups(&self, client: &Client) -> Vec<u32> {
        let (groups, client) =
            (self.world.plan.fleet.groups(), &client.clone().with_reply_timeout(Duration::from_secs(2)));
        let reads = groups.groups().map(|group| async move {
            let is_there =
                |key: &String| groups.group_of(longshore_core::ring::partition_of(key.as_bytes())) == group;
            let key = (0..u32::MAX).map(|it| it.to_string()).find(is_there)?;
            client.get_key("probe", key.as_bytes()).await.err().map(|_| group.0)
        });
        let control = (!client.list_nodes().await.is_ok_and(|it| !it.stale)).then_some(0);
        control.into_iter().chain(futures_util::future::join_all(reads).await.into_iter().flatten()).collect()
    }

    /// The profile `applications` tries the command for a lost majority.
    async fn act_afterwards(&self, client: &Client, forecast: &Forecast) {
        let mut typed = BTreeSet::new();
        for (project, line) in
            forecast.findings.iter().filter_map(|it| it.project.as_ref().zip(it.afterwards.as_ref()))
        {
            let stopped = Vec::from_iter(
                forecast.projects.iter().filter(|it| it.name == *project).flat_map(|it| &it.stopped),
            );
            let is_back = || {
                stopped.iter().all(|name| {
                    watch::running(&self.world.engines())
                        .iter()
                        .any(|((of, it), _)| (of, it) == (project, name))
                })
            };
            if !is_back() && typed.insert(line) {
                self.type_fix(client, &format!("{line} --yes")).await;
            }
            for _ in (0..RETURN_POLLS).take_while(|_| !is_back()) {
                sleep_global(POLL).await;
            }
            if !is_back() {
                self.tell(AppEvent::Followed(Err(format!("{project} is still down after `{line}`"))));
            }
        }
    }
}

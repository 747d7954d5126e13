//! After the faults, the operator types only what was printed, until the applications run.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use longshore_api::client::Client;
use longshore_api::types::PointPath;

use super::{AFTERMATH, Operator, orders, shell, watch};
use crate::observation::applications::*;
use crate::plan::HostId;
use crate::plan::applications::{Order, ProjectShape};
use crate::runtime::sleep_global;

/// What an operator types without a hint.
const LOOKS: [&str; 3] = ["longshore status", "longshore health", "longshore ls"];
/// Words of commands that change nothing.
const READING: [&str; 10] =
    ["logs", "history", "jobs", "status", "health", "ls", "inspect", "plan", "runs", "show"];
/// Hints about protection. They bring nothing back.
const PRECAUTIONS: [&str; 6] = [
    "longshore target add ",
    "longshore project defaults ",
    "longshore project set ",
    "longshore project accept ",
    "longshore point pin ",
    "longshore token create",
];
/// Options that an error may ask for, as a question on a terminal would.
const CONFIRMATIONS: [&str; 3] = ["--yes", "--confirmed-off", "--force"];
/// Commands that may be needed for one project.
const STEPS_MAX: usize = 6;
/// How long the operator waits before each command: for the longest pause of a restart, and a job.
const PATIENCE_S: u32 = 100;

fn is_reading(line: &str) -> bool {
    line.split(' ').take(3).any(|word| READING.contains(&word))
}

/// The first command in the output of `look` that begins with `start`.
async fn printed_by(client: &Client, look: &str, start: &str) -> Option<String> {
    let shown = shell::run(client.clone(), look).await.ok()?;
    shell::commands_in(&shown.text).into_iter().find(|line| line.starts_with(start))
}

impl Operator<'_> {
    /// Returns whether any command was needed.
    pub(super) async fn follow_hints(&self) -> bool {
        let mut typed = BTreeSet::new();
        loop {
            let down = self.await_services().await;
            let Some((host, client)) = self.any_node().filter(|_| !down.is_empty()) else {
                return !typed.is_empty();
            };
            let step = match self.next_hint(&client, &down, &typed).await {
                _ if typed.len() >= STEPS_MAX * self.load.projects.len() => {
                    Err(format!("{down:?} do not run after {} commands", typed.len()))
                }
                Ok(line) => {
                    // A recovery restarts the node.
                    let enter = async |client| self.type_hint(&client, line.clone()).await;
                    self.world.with_lasting_client(host, enter).await.map(|()| line)
                }
                Err(why) => Err(why),
            };
            self.tell(AppEvent::Followed(step.clone()));
            let Ok(line) = step else { return false };
            typed.insert((line, down));
        }
    }

    /// The writes that failovers have set aside must be readable once all hosts are back.
    pub(super) async fn check_set_aside(&self) {
        let Some((_, client)) = self.any_node().filter(|_| self.load.has_usual_wait) else { return };
        for shape in self.load.projects.iter().filter(|shape| shape.database.is_some()) {
            let Ok(details) = client.inspect_failover(&shape.name).await else { continue };
            for writes in details.set_aside {
                let read = match &writes.point {
                    Some(point) => client
                        .list_point_files(point, &PointPath::default())
                        .await
                        .map_err(|it| it.to_string()),
                    None => Err("they have no recovery point".to_owned()),
                };
                let unreadable =
                    |why| format!("the writes of {} on {} cannot be read: {why}", shape.name, writes.node);
                self.tell(AppEvent::Followed(
                    read.map(|_| "longshore point files".to_owned()).map_err(unreadable),
                ));
            }
        }
    }

    /// Life goes on after a recovery.
    pub(super) async fn deploy_again(&self) {
        if let Err(why) = self.regain_quorums().await {
            return self.tell(AppEvent::Followed(Err(why)));
        }
        for shape in &self.load.projects {
            if self.expected(shape).await.is_empty() {
                continue;
            }
            tokio::select! {
                biased;
                () = self.carry_out(shape, Order::Deploy) => {}
                why = self.lose_patience(shape) => self.tell(AppEvent::Followed(Err(why))),
            }
        }
    }

    /// Applications run without a quorum, but a deploy needs one.
    async fn regain_quorums(&self) -> Result<(), String> {
        let Some((host, client)) = self.any_node() else { return Ok(()) };
        let Some(plan) = printed_by(&client, "longshore status", "longshore recover plan").await else {
            return Ok(());
        };
        let apply = printed_by(&client, &plan, "longshore recover apply").await;
        let apply = apply.ok_or_else(|| format!("`{plan}` was printed as a hint, and offers nothing"))?;
        let enter = async |client| self.type_hint(&client, apply.clone()).await;
        self.world.with_lasting_client(host, enter).await?;
        sleep_global(AFTERMATH).await;
        // Only now is it known what the projects of a lost group should run.
        if self.follow_hints().await {
            sleep_global(AFTERMATH).await;
        }
        Ok(())
    }

    /// Resolves when a deploy has taken too long. A project that never runs twice waits for the
    /// operator's word that its hosts are gone, so it may need one hint for each.
    async fn lose_patience(&self, shape: &ProjectShape) -> String {
        let patience = Duration::from_secs(PATIENCE_S.into());
        let lost = self.world.report_conditions().iter().filter(|it| it.is_lost).count();
        sleep_global(patience).await;
        for _ in (0..lost).filter(|_| shape.is_exclusive) {
            let Some((_, client)) = self.any_node() else { break };
            let look = format!("longshore ls {}", shape.name);
            let Some(line) = printed_by(&client, &look, "longshore node rm ").await else { break };
            if let Err(why) = self.type_hint(&client, line).await {
                return why;
            }
            sleep_global(patience).await;
        }
        format!("the next deploy of {} does not end:\n{}", shape.name, self.listing(shape).await)
    }

    /// What `ls` prints about a project.
    async fn listing(&self, shape: &ProjectShape) -> String {
        let Some((_, client)) = self.any_node() else { return String::new() };
        let shown = shell::run(client, &format!("longshore ls {}", shape.name)).await;
        shown.map_or_else(|why| why, |output| output.text)
    }

    /// The services that are still down after a while.
    async fn await_services(&self) -> Vec<ServiceId> {
        let mut down = Vec::new();
        for _ in 0..PATIENCE_S / 5 {
            down.clear();
            let conditions = self.world.report_conditions();
            let mut running = watch::running(&self.world.engines());
            running.retain(|(_, host)| {
                conditions[*host as usize - 1].has_node || self.world.still_serves(*host)
            });
            for shape in &self.load.projects {
                let wanted =
                    self.expected(shape).await.into_iter().map(|service| (shape.name.clone(), service));
                down.extend(wanted.filter(|service| running.iter().all(|(other, _)| other != service)));
            }
            if down.is_empty() {
                break;
            }
            sleep_global(Duration::from_secs(5)).await;
        }
        down
    }

    /// The time of the last listed point that a surviving disk has.
    fn surviving_point(&self, project: &str) -> Option<u64> {
        let conditions = self.world.report_conditions();
        let survives = |host: &HostId| !conditions[*host as usize - 1].is_lost;
        self.notes(project, |notes| {
            notes.points.iter().filter(|(_, holders)| holders.iter().any(survives)).map(|(at, _)| *at).max()
        })
    }

    /// The services that a user may expect to run.
    async fn expected(&self, shape: &ProjectShape) -> Vec<String> {
        let (name, client) = (&shape.name, self.any_node());
        let view = async { client?.1.inspect_project(name).await.ok() }.await;
        let (may_be_down, home) = self.notes(name, |notes| (notes.may_be_down, notes.home));
        let home = view.as_ref().and_then(|it| self.world.host_named(it.host.as_ref()?)).or(home);
        let conditions = self.world.report_conditions();
        let is_data_lost =
            self.world.has_destroyed_volumes() || home.is_none_or(|it| conditions[it as usize - 1].is_lost);
        if shape.database.is_some() && is_data_lost && self.surviving_point(name).is_none() {
            return Vec::new();
        }
        if may_be_down {
            return view.iter().flat_map(orders::wanted).collect();
        }
        let all = [(DATABASE, shape.database.is_some()), (WORKER, shape.worker), (WEB, shape.web)];
        all.into_iter().filter(|(_, has)| *has).map(|(service, _)| service.to_owned()).collect()
    }

    /// The first printed command that changes something, and was not tried in this state.
    async fn next_hint(
        &self,
        client: &Client,
        down: &[ServiceId],
        typed: &BTreeSet<(String, Vec<ServiceId>)>,
    ) -> Result<String, String> {
        let (mut lines, mut seen) = (VecDeque::from(LOOKS.map(str::to_owned)), BTreeSet::new());
        let is_about_another = |line: &str| {
            let mut named =
                self.load.projects.iter().filter(|it| line.split(' ').any(|word| word == it.name));
            named.any(|it| down.iter().all(|(project, _)| *project != it.name))
        };
        while let Some(line) = lines.pop_front() {
            shell::parse(&line)?;
            let is_precaution =
                PRECAUTIONS.iter().any(|start| line.starts_with(start)) || line.contains(" --as ");
            if is_precaution || is_about_another(&line) || !seen.insert(line.clone()) {
                continue;
            }
            if is_reading(&line) {
                lines.extend(shell::commands_in(&shell::run(client.clone(), &line).await?.text));
            } else if !typed.contains(&(line.clone(), down.to_vec())) {
                return Ok(line);
            }
        }
        Err(format!("{down:?} do not run, and nothing is printed that was not tried: {seen:?}"))
    }

    /// Whether a failover of all projects has left out only those that have no point. If so,
    /// the checker learns their names.
    fn only_lacks_points(&self, printed: &str) -> bool {
        let left = printed.lines().find_map(|line| line.strip_prefix("error: still on ")?.split_once(": "));
        let Some((nodes, names)) = left else { return false };
        if names.split(", ").any(|name| self.surviving_point(name).is_some()) {
            return false;
        }
        let first = nodes.split([',', ' ']).find_map(|node| self.world.host_named(node));
        for name in names.split(", ") {
            let Some(host) = self.notes(name, |notes| notes.home).or(first) else { return false };
            self.tell(AppEvent::LeftBehind { host, project: name.to_owned() });
        }
        true
    }

    /// Fails if the command is refused, unless that only asks for a confirmation.
    async fn type_hint(&self, client: &Client, mut line: String) -> Result<(), String> {
        let conditions = self.world.report_conditions();
        if line.starts_with("longshore recover") {
            self.tell(AppEvent::Recovering);
        }
        let is_named = |shape: &&ProjectShape| line.split(' ').any(|word| word == shape.name);
        let is_for_all = !self.load.projects.iter().any(|shape| is_named(&shape));
        let projects: Vec<_> = self.load.projects.iter().filter(|it| is_for_all || is_named(it)).collect();
        for project in projects.iter().map(|shape| shape.name.clone()) {
            for (host, _) in (1..).zip(&conditions).filter(|(_, it)| it.is_lost) {
                self.tell(AppEvent::DeclaredOff { host, project: project.clone() });
            }
            self.tell(AppEvent::Commanded { project: project.clone() });
            self.tell(AppEvent::Allowed { back_to_ms: self.surviving_point(&project), project });
        }
        loop {
            let output = shell::run(client.clone(), &line).await?;
            let hint = output.text.lines().rfind(|it| it.starts_with("hint: ")).unwrap_or_default();
            match CONFIRMATIONS.iter().find(|option| hint.contains(**option) && !line.contains(**option)) {
                _ if output.is_done || self.only_lacks_points(&output.text) => return Ok(()),
                Some(option) => line = format!("{line} {option}"),
                None => {
                    return Err(format!("`{line}` was printed as a hint, and fails: {}", output.text.trim()));
                }
            }
        }
    }
}

//! Runs on the leader of each group: takes the steps of the plans of its projects.
//!
//! The controller makes *passes* over the projects, and starts a task for each one that may have a
//! step. The task plans, proposes the steps, and ends. The log refuses steps that were planned for
//! an older record, so a leader that was deposed or paused does no harm.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{Either, join};
use futures_util::{StreamExt, stream};
use longshore_core::detector::PeerState;
use longshore_core::{FormatLevel, GroupId, Instant, NodeId, Runtime};
use longshore_model::operations::{CopyState, SessionId};
use longshore_model::partition::{PartitionState, WorkVersion};
use longshore_model::projects::*;
use parking_lot::Mutex;

use super::company::Company;
use super::pacing::{Pacing, led_work, until_new_work};
use super::publisher::Publisher;
use super::{LOOKS_AT_ONCE, Outages, Projects, node_of_copy};
use crate::containers::operations::{Offer, Pool};
use crate::core::credentials::keep_sealed;
use crate::core::planning::PlanningBasis;
use crate::fleet::presence::NodeOutage;
use crate::fleet::ring::PartitionReplica;

/// Time between two passes while this node holds no project.
const UNUSED_INTERVAL: Duration = Duration::from_secs(1);
/// Time between two passes while all projects run as they should.
const IDLE_INTERVAL: Duration = Duration::from_millis(250);
/// Time between two passes while a project has work, or a silent host is not given up yet.
const BUSY_INTERVAL: Duration = Duration::from_millis(50);
/// Pause of a project that waits for its containers.
const WAITING_PAUSE: Duration = Duration::from_millis(50);
/// Pause of a project whose steps the log has refused.
const REFUSED_PAUSE: Duration = Duration::from_secs(1);
/// A project that waits for a time of day looks at the clock this often, since that may be set.
const SLEEP_MAX: Duration = Duration::from_secs(10);
/// A majority must confirm a leader within this time. One that answers later may have been away
/// when the plan was made.
const CONFIRMATION_MAX: Duration = Duration::from_secs(2);

/// What all plans depend on outside their groups.
#[derive(Default, PartialEq, Eq)]
struct FleetView {
    /// `None` before the first pass.
    control: Option<Arc<PlanningBasis>>,
    outages: Outages,
    silent: Vec<NodeId>,
}

/// What a plan was made from. While this stays the same, a new plan would be the same.
#[derive(Clone, Copy, PartialEq)]
struct PlanInputs {
    /// The state of the project's group.
    work: WorkVersion,
    /// [`Memory::fleet_changes`].
    fleet_changes: u64,
}

/// A group with projects that this node leads.
struct LedGroup {
    id: GroupId,
    replica: PartitionReplica,
    inputs: PlanInputs,
}

/// What the controller knows about a project. A project without an entry needs a new plan.
enum Activity {
    /// A task works on the project.
    Running,
    /// The project has nothing to do while `inputs` and `company` stay the same, and before
    /// `until`.
    Idle { inputs: PlanInputs, company: Company, until: Option<Instant> },
}

type Activities = Arc<Mutex<BTreeMap<SessionId, Activity>>>;

/// No project has anything to do while the led groups and their inputs stay the same, and before
/// `until`. A pass then need not look at each project.
struct AllIdle {
    inputs: BTreeMap<GroupId, PlanInputs>,
    neighbours: Arc<Neighbourhood>,
    until: Option<Instant>,
}

/// Where a project stands after its task.
enum Progress {
    /// It has nothing to do until something changes, or until this time.
    Idle { until: Option<Instant> },
    /// It needs a new plan in the next regular pass.
    Waits,
    /// It needs a new plan at once.
    CanGoOn,
}

/// What the controller remembers between its passes.
#[derive(Default)]
struct Memory {
    publishers: BTreeMap<GroupId, Publisher>,
    activities: Activities,
    pacing: Pacing,
    fleet: Arc<FleetView>,
    /// Counts the changes of `fleet`.
    fleet_changes: u64,
    neighbours: Arc<Neighbourhood>,
    all_idle: Option<AllIdle>,
}

impl Activity {
    fn is_idle_at(&self, present: PlanInputs, neighbours: &Arc<Neighbourhood>) -> bool {
        let Self::Idle { inputs, company, until } = self else { return false };
        *inputs == present && is_before(*until) && company.is_same_in(neighbours)
    }

    fn idle_until(&self) -> Option<Instant> {
        match self {
            Self::Running => None,
            Self::Idle { until, .. } => *until,
        }
    }
}

impl AllIdle {
    fn still_holds(&self, groups: &[LedGroup], neighbours: &Arc<Neighbourhood>) -> bool {
        self.inputs == inputs_of(groups) && self.neighbours == *neighbours && is_before(self.until)
    }
}

fn inputs_of(groups: &[LedGroup]) -> BTreeMap<GroupId, PlanInputs> {
    groups.iter().map(|group| (group.id, group.inputs)).collect()
}

/// Whether a deadline has not come yet. `None` never comes.
fn is_before(deadline: Option<Instant>) -> bool {
    deadline.is_none_or(|deadline| Instant::now() < deadline)
}

fn has_had_projects(replica: &PartitionReplica) -> bool {
    replica.with_state(|state| state.projects().was_used())
}

impl Projects {
    /// The controller's loop: makes one pass over the projects after another. Never returns.
    pub(crate) async fn run(self: Arc<Self>) {
        let replicas = &self.parts.replicas;
        let mut memory = Memory::default();
        Runtime::sleep(UNUSED_INTERVAL).await;
        loop {
            // The state of the led groups before this pass, to notice new work after it.
            let work = led_work(replicas);
            // Only regular readings notice a jump of the wall clock.
            self.clock.lock().read();

            // Followers make passes too. They must watch the hosts, since the leader may die with
            // one.
            let holds_projects = replicas.all().iter().any(|(_, replica)| has_had_projects(replica));
            let interval = if holds_projects { self.pass(&mut memory) } else { UNUSED_INTERVAL };

            // A busy project changes its group with its own steps, before its task has ended. Those
            // changes must not bring the next pass forward.
            let new_work = if interval == BUSY_INTERVAL {
                Either::Left(std::future::pending())
            } else {
                Either::Right(until_new_work(replicas, &work))
            };
            memory.pacing.until_due(interval, new_work).await;
        }
    }

    /// Watches the hosts, publishes routes, and starts tasks for projects. Returns the time until
    /// the next pass.
    fn pass(self: &Arc<Self>, memory: &mut Memory) -> Duration {
        let core = &self.parts.core;
        let outages = self.find_outages();
        let control = Some(core.planning_basis());
        let (mut alive, silent): (Vec<_>, Vec<_>) =
            self.member_ids().into_iter().partition(|node| core.peer_state(*node) == PeerState::Alive);
        alive.sort_unstable();
        // If a silent node's proxy still answers, only the node's process is away, not its host.
        self.ask_proxies(&silent);
        // The fleet may give up a silent host at any moment, so passes come often until it has.
        let may_lose_a_host = silent.iter().any(|node| outages.get(node) != Some(&NodeOutage::Gone));

        let fleet = Arc::new(FleetView { control, outages, silent });
        if fleet != memory.fleet {
            // This makes the last plans of all idle projects out of date.
            memory.fleet_changes += 1;
        }
        memory.fleet = fleet;
        memory.neighbours = self.neighbours();

        let mut led = self.parts.replicas.led();
        led.retain(|(_, replica)| has_had_projects(replica));
        memory.publishers.retain(|group, _| led.iter().any(|(id, _)| id == group));
        let mut groups = Vec::new();
        for (id, replica) in led {
            memory.publishers.entry(id).or_default().publish(self, id, &replica, &alive);
            let work = replica.with_state(PartitionState::work_version);
            groups.push(LedGroup {
                id,
                replica,
                inputs: PlanInputs { work, fleet_changes: memory.fleet_changes },
            });
        }

        // While nothing has changed since all projects were idle, none needs a look.
        let is_still_idle =
            memory.all_idle.as_ref().is_some_and(|idle| idle.still_holds(&groups, &memory.neighbours));
        if !is_still_idle {
            memory.all_idle = self.start_tasks(&groups, memory);
        }
        if may_lose_a_host || memory.all_idle.is_none() { BUSY_INTERVAL } else { IDLE_INTERVAL }
    }

    /// Starts a task for each project that may have a step and has no task. Returns `Some`, with
    /// how long that holds, if all projects are idle, and `None` if any has a task.
    fn start_tasks(self: &Arc<Self>, groups: &[LedGroup], memory: &Memory) -> Option<AllIdle> {
        let activities = &memory.activities;
        let mut all_names = BTreeSet::new();
        let mut is_busy = false;
        // Gathered for the first task, and shared by the others.
        let mut hosts = None;

        for group in groups {
            let mut names = self.projects_to_drive(&group.replica);
            all_names.extend(names.clone());
            names.retain(|name| {
                !activities
                    .lock()
                    .get(name)
                    .is_some_and(|known| known.is_idle_at(group.inputs, &memory.neighbours))
            });
            is_busy |= !names.is_empty();

            for name in names {
                let before = activities.lock().insert(name.clone(), Activity::Running);
                // Its task from an earlier pass has not ended.
                if matches!(before, Some(Activity::Running)) {
                    continue;
                }
                let hosts = hosts.get_or_insert_with(|| Arc::new(self.hosts_with(&memory.fleet.outages)));
                self.start_task(name, group, Arc::clone(hosts), memory);
            }
        }

        // A running task keeps its entry even if its project is gone, so that no second one starts.
        let mut activities = activities.lock();
        activities.retain(|name, activity| matches!(activity, Activity::Running) || all_names.contains(name));
        if is_busy {
            return None;
        }
        let until = activities.values().filter_map(Activity::idle_until).min();
        Some(AllIdle { inputs: inputs_of(groups), neighbours: Arc::clone(&memory.neighbours), until })
    }

    /// The projects of a group, except those that a rebuild of the fleet keeps from starting.
    fn projects_to_drive(&self, replica: &PartitionReplica) -> Vec<SessionId> {
        let mut names: Vec<SessionId> =
            replica.with_state(|state| state.projects().all().map(|project| project.name.clone()).collect());
        self.parts.core.group.with_state(|state| names.retain(|name| !state.targets.holds(name)));
        names
    }

    /// Advances a project in a task of its own, which then updates the project's [`Activity`].
    fn start_task(self: &Arc<Self>, name: SessionId, group: &LedGroup, hosts: Arc<Hosts>, memory: &Memory) {
        let this = Arc::clone(self);
        let replica = group.replica.clone();
        let inputs = group.inputs;
        let activities = Arc::clone(&memory.activities);
        let fleet = Arc::clone(&memory.fleet);
        let neighbours = Arc::clone(&memory.neighbours);
        let hurry = Arc::clone(&memory.pacing.hurry);

        Runtime::run_task("advance a project", async move {
            let info = read_project(&replica, &name);
            let company = Company::of(info.as_ref().and_then(|info| info.project.neighbour()), &neighbours);
            let progress = match &info {
                Some(info) => Box::pin(this.advance(&replica, info, &hosts, &fleet.outages)).await,
                None => Progress::Idle { until: None },
            };
            match progress {
                Progress::Idle { until } => {
                    activities.lock().insert(name, Activity::Idle { inputs, company, until })
                }
                // Without an entry, the project is planned again in the next pass.
                Progress::Waits | Progress::CanGoOn => activities.lock().remove(&name),
            };
            if matches!(progress, Progress::CanGoOn) {
                hurry.notify_one();
            }
        });
    }

    /// Plans a project, and takes the next steps. The result says when it needs its next plan.
    async fn advance(
        &self,
        replica: &PartitionReplica,
        info: &ProjectInfo,
        hosts: &Hosts,
        outages: &Outages,
    ) -> Progress {
        let planned_at = Instant::now();
        // Planning asks hosts about their containers, but only until it has found a step to take.
        let mut host_answers = BTreeMap::new();
        let plan = self.plan(info, hosts, &mut host_answers, |plan| !plan.steps.is_empty()).await;

        // Hosts fetch images and files while the rest of the plan is carried out.
        let mut requests = Vec::new();
        for (node, service_names) in &plan.prepare {
            let services = service_names.iter().filter_map(|name| info.project.service(name));
            let containers = services.map(|service| service.container.clone()).collect();
            requests.push(self.prepare(*node, info.project.revision, containers));
        }
        // `count` only drives the requests to their end.
        let preparing = stream::iter(requests).buffer_unordered(LOOKS_AT_ONCE).count();
        let (_, progress) =
            join(preparing, self.carry_out(replica, info, plan, planned_at, hosts, outages)).await;
        progress
    }

    /// Does all that a plan asks for, except fetching images and files. If it has no steps, deploys
    /// new values of the project's secrets instead, if there are any. `hosts` and `outages` are
    /// those with which the plan was made.
    async fn carry_out(
        &self,
        replica: &PartitionReplica,
        info: &ProjectInfo,
        mut plan: Plan,
        planned_at: Instant,
        hosts: &Hosts,
        outages: &Outages,
    ) -> Progress {
        // When a deploy takes over from Docker Compose, the host stops the containers of Compose,
        // or starts them again.
        if let Some(node) = plan.hand_over {
            self.hand_over(node, &info.project.name).await;
        }
        for renewal in std::mem::take(&mut plan.restarts) {
            self.restart(renewal).await;
        }

        // Steps must not rest on a wrong view of which hosts are gone. Nor may the record lack data
        // that containers have just written, so the hosts report such writes first.
        let has_steps = !plan.steps.is_empty();
        let is_outdated = has_steps && !self.confirms_outages(replica, outages).await;
        if is_outdated || !self.have_reported_writes(info, hosts, &plan.steps).await {
            Runtime::sleep(IDLE_INTERVAL).await;
            return Progress::Waits;
        }

        let with_new_secrets = self.deploy_for_new_secrets(&info.project);
        let change = if has_steps {
            ProjectChange::Steps { edits: info.project.edits, steps: self.steps_with_output(&plan).await }
        } else if let Some(deployment) = with_new_secrets {
            ProjectChange::Deploy(Box::new(deployment))
        } else {
            return progress_without_steps(&plan, planned_at).await;
        };
        self.propose(replica, info, change, &plan.steps).await
    }

    /// Proposes a change of a project, and tells the hosts that its `steps` concern.
    async fn propose(
        &self,
        replica: &PartitionReplica,
        info: &ProjectInfo,
        change: ProjectChange,
        steps: &[Step],
    ) -> Progress {
        let name = &info.project.name;
        let replied = self.router.change_project(name, change, self.parts.core.me.into()).await;
        // Whatever the reply is: without one, the change may still be in the log.
        self.announce(info, steps, read_project(replica, name).as_ref());
        match replied {
            Ok(Ok(_)) => {
                log_steps(&info.project, steps);
                Progress::CanGoOn
            }
            // The record has changed since the plan, or the group has not answered.
            Ok(Err(ProjectError::Outdated)) | Err(_) => Progress::Waits,
            Ok(Err(error)) => {
                tracing::warn!(project = %name, %error, "cannot take the next step of a project; retrying");
                Runtime::sleep(REFUSED_PAUSE).await;
                Progress::Waits
            }
        }
    }

    /// Whether a majority promptly confirms this leader, and the hosts that a plan took for gone
    /// (`outages`) still are. To a leader that is cut off, all hosts seem gone. Without this check,
    /// its steps could reach the next leader later, and be applied.
    async fn confirms_outages(&self, replica: &PartitionReplica, outages: &Outages) -> bool {
        // Outages are ordered by severity. These are the members that do not answer at all.
        let mut gone = outages.clone();
        gone.retain(|node, outage| *outage >= NodeOutage::Silent && self.is_member(*node));
        if gone.is_empty() {
            return true;
        }

        let asked = Instant::now();
        let is_confirmed = replica.read_barrier().await.is_ok() && asked.elapsed() < CONFIRMATION_MAX;
        let is_connected = self.parts.core.hears_a_majority(&replica.status());
        let present_outages = self.find_outages();
        let are_still_gone = gone.iter().all(|(node, outage)| present_outages.get(node) >= Some(outage));
        is_confirmed && is_connected && are_still_gone
    }

    /// A deploy of the same services with the present values of their secrets. `None`: no secret
    /// has a new value, or a deploy is under way.
    fn deploy_for_new_secrets(&self, project: &Project) -> Option<Deployment> {
        let core = &self.parts.core;
        core.group.with_state(|state| {
            let mut services = project.with_new_secrets(&state.secrets)?;
            // Unchanged secrets keep their encrypted bytes, so that only the services with a new
            // value get a new version.
            keep_sealed(state, &mut services, project);
            set_versions(&mut services);

            let knows_provenance = core.formats.agreed() >= FormatLevel::V0_18;
            let provenance = Provenance { cause: Cause::Secret, ..Provenance::default() };
            Some(Deployment {
                after: project.revision,
                provenance: knows_provenance.then_some(provenance).into(),
                origin: project.origin.clone(),
                services,
                secrets_revision: state.secrets.revision(),
                ..Deployment::default()
            })
        })
    }

    /// The steps of a plan. A failure gets the output of its container, which is about to go.
    async fn steps_with_output(&self, plan: &Plan) -> Vec<Step> {
        let mut steps = plan.steps.clone();
        if let Some(Step::Fail { failure, .. }) = steps.last_mut()
            && let Some((node, container)) = plan.failed.clone()
        {
            failure.output = self.last_output(node, container).await;
        }
        steps
    }

    /// Tells the hosts about steps, so that they begin at once. Otherwise they would learn of the
    /// steps within seconds. `before` and `after` show the project around the proposal.
    fn announce(&self, before: &ProjectInfo, steps: &[Step], after: Option<&ProjectInfo>) {
        let super::ProjectParts { core, offers, expected, transport, .. } = &self.parts;
        for node in nodes_that_lose_containers(before, steps) {
            // A copy that has no node yet has the id 0.
            if node != NodeId(0) && core.is_alive(node) {
                // Tells the node of no new containers to expect, which only makes it reconcile at
                // once.
                expected.tell(transport, core.me, node, Vec::new());
            }
        }

        // The hosts of the new containers are offered the sub-operations that start them.
        let copies = after.iter().flat_map(|info| info.all_runs()).flat_map(|run| &run.copies);
        for copy in copies.filter(|copy| copy.state == CopyState::Starting) {
            offers.send(transport, copy.node, vec![Offer { sub: copy.part, wait_ms: 0, pool: Pool::Short }]);
        }
    }
}

/// After a plan without steps, tells when the project needs its next plan. Pauses first if the
/// project has to wait.
async fn progress_without_steps(plan: &Plan, planned_at: Instant) -> Progress {
    if plan.is_idle {
        let until = plan.wake_in_ms.map(|ms| planned_at + Duration::from_millis(ms).min(SLEEP_MAX));
        return Progress::Idle { until };
    }
    if !plan.prepare.is_empty() {
        // The requests to prepare take a moment themselves, so no pause is needed.
        return Progress::CanGoOn;
    }
    Runtime::sleep(if plan.is_blocked { IDLE_INTERVAL } else { WAITING_PAUSE }).await;
    Progress::Waits
}

/// The nodes on which these steps stop or remove a container.
fn nodes_that_lose_containers(info: &ProjectInfo, steps: &[Step]) -> BTreeSet<NodeId> {
    let mut nodes = BTreeSet::new();
    for step in steps {
        match step {
            Step::Release(copy)
            | Step::OneOff(OneOffStep::Shelve(copy))
            | Step::Replace { copy, .. }
            | Step::Relocate { copy, .. } => nodes.extend(node_of_copy(info, copy)),
            Step::OneOff(OneOffStep::End { number, .. }) => {
                let launch = info.project.daily.one_offs.get(*number).and_then(|one_off| one_off.launch);
                nodes.extend(launch.map(|launch| launch.node));
            }
            Step::Stop(service) => {
                let runs = info.runs.iter().filter(|run| run.is_of(service));
                nodes.extend(runs.flat_map(|run| &run.copies).map(|copy| copy.node));
            }
            _ => {}
        }
    }
    nodes
}

fn read_project(replica: &PartitionReplica, name: &SessionId) -> Option<ProjectInfo> {
    let now = replica.log_time();
    replica.with_state(|state| state.project(now, &ProjectRead::One(name.clone())))
}

fn log_steps(project: &Project, steps: &[Step]) {
    let name = &project.name;
    let revision = project.revision;
    for step in steps {
        match step {
            Step::Move(node) => tracing::info!(project = %name, %node, "a project has a new host"),
            Step::Fail { failure, .. } if !project.phase.is_rolling() => {
                tracing::warn!(project = %name, why = failure.why, "a service has failed the health gate")
            }
            Step::Fail { failure, .. } => {
                tracing::warn!(project = %name, revision, why = failure.why, "a deploy has failed")
            }
            Step::Finish => tracing::info!(project = %name, revision, "a deploy has ended"),
            _ => {}
        }
    }
}

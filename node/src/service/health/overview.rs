//! The document of the dashboard. It is built at most once a second, for all viewers, and never
//! without viewers.
//!
//! Engines are asked less often and in the background: the page does not wait for a slow host.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use longshore_api::overview::{Answers, Page, PageAnswers};
use longshore_api::service::{
    ApiStream, EngineService, EventService, NodeService, OperationService, OverviewService, ProjectService,
    RingService, RunService, SessionService,
};
use longshore_api::types::*;
use longshore_core::runtime::JoinHandle;
use longshore_core::{Instant, Runtime};
use longshore_macros::service;
use parking_lot::Mutex;

use super::incident::Outage;
use super::problems::{Code, Problem};
use crate::service::{LISTING_TIMEOUT, NodeApi};

/// How long a document counts as new.
const FRESH: Duration = Duration::from_millis(900);
/// Interval between two questions to the engines, while somebody looks.
const ENGINES_INTERVAL: Duration = Duration::from_secs(5);
/// Older answers of the engines are no use to somebody who has just opened the page.
const OUTDATED: Duration = Duration::from_secs(60);
/// How long the first document waits for the engines. Later ones do not wait.
const ENGINES_TIMEOUT: Duration = Duration::from_millis(200);
/// Most unfinished operations that are shown, the newest first.
const OPERATIONS_MAX: u32 = 100;
/// The events that are shown: of the last hour, at most this many.
const EVENTS_MS: u64 = 3_600_000;
const EVENTS_MAX: u32 = 12;

/// What other nodes said a moment ago.
#[derive(Debug, Default)]
struct SlowAnswers {
    asked: Option<Instant>,
    list: Option<ContainerList>,
    runs: Vec<RunView>,
    /// Problems of volumes: those of other groups are known only to other nodes.
    volumes: Vec<Problem>,
    outage: Option<Arc<Outage>>,
    events: Vec<FleetEventView>,
    projects: Vec<ProjectView>,
    sessions: Vec<SessionView>,
    mirrors: Vec<MirrorView>,
    offsite: OffsiteStatus,
}

/// The page with the projects, and with their recovery points.
#[derive(serde::Serialize)]
struct Document<'a> {
    #[serde(flatten)]
    page: Page,
    incident: Option<Incident>,
    /// The sessions whose data has one copy, also if that problem is muted.
    one_copy: Vec<String>,
    projects: &'a [ProjectView],
    sessions: &'a [SessionView],
    mirrors: &'a [MirrorView],
    offsite: &'a OffsiteStatus,
}

/// The last document, shared by all viewers of this node.
#[derive(Debug, Default)]
pub(in crate::service) struct Overviews {
    /// Locked while a document is built, so that others wait for it.
    last: tokio::sync::Mutex<Option<(Instant, OverviewDocument)>>,
    slow: Arc<Mutex<SlowAnswers>>,
}

#[service]
impl OverviewService for NodeApi {
    async fn overview(&self) -> Result<OverviewDocument, ApiError> {
        let mut last = self.overviews.last.lock().await;
        if let Some((_, document)) = last.as_ref().filter(|(built, _)| built.elapsed() < FRESH) {
            return Ok(document.clone());
        }
        let document = self.build_overview().await?;
        *last = Some((Instant::now(), document.clone()));
        Ok(document)
    }

    async fn create_login_link(&self) -> Result<LoginLink, ApiError> {
        self.new_login_link()
    }

    async fn begin_dashboard_session(&self) -> Result<DashboardPass, ApiError> {
        self.redeem_login_link().await
    }

    async fn dashboard_user(&self) -> Result<DashboardUser, ApiError> {
        Ok(self.logged_in_user())
    }

    async fn end_dashboard_session(&self) -> Result<DashboardUser, ApiError> {
        self.end_login()
    }

    async fn create_download(&self, request: DownloadRequest) -> Result<DashboardPass, ApiError> {
        self.new_download(request.point).await
    }

    async fn dashboard_download(&self) -> Result<(String, ApiStream<Bytes>), ApiError> {
        self.redeem_download().await
    }
}

impl NodeApi {
    async fn build_overview(&self) -> Result<OverviewDocument, ApiError> {
        self.refresh_slow_answers().await;
        let active =
            OperationQuery { limit: Some(OPERATIONS_MAX), active: true, ..OperationQuery::default() };
        // Without a quorum, this listing would wait for longer than the page does.
        let operations = Runtime::timeout(LISTING_TIMEOUT, self.list_operations(active));
        let (nodes, ring, operations) = tokio::join!(self.list_nodes(), self.ring(), operations);
        let mut problems = self.problems_here();
        problems.extend(self.overviews.slow.lock().volumes.iter().cloned());
        let problems = self.with_mutes(problems);
        let exposed = problems.iter().filter(|it| matches!(it.code, Code::OneCopy | Code::BackupsOff));
        let one_copy = exposed.flat_map(|problem| problem.subjects.clone()).collect();
        let outage = self.overviews.slow.lock().outage.clone();
        let outage = outage.filter(|outage| outage.members().all(|node| self.is_away(node)));
        let incident = outage.and_then(|outage| self.incident_of(&outage, &problems));
        // Without a quorum, some of these fail, and the page shows the rest.
        let answers = Answers {
            status: Some(self.status_with(&problems)),
            nodes: nodes.ok(),
            ring: ring.ok(),
            operations: operations.ok().and_then(Result::ok),
        };
        let (containers, runs, events) = {
            let known = self.overviews.slow.lock();
            (known.list.clone(), known.runs.clone(), known.events.clone())
        };
        let (health, plots) = (Some(self.health_with(problems)), self.work.last_hour.plots());
        let page = Page::of(PageAnswers { answers, containers, runs, health, plots, events });
        let known = self.overviews.slow.lock();
        let SlowAnswers { projects, sessions, mirrors, offsite, .. } = &*known;
        let document = Document { page, incident, one_copy, projects, sessions, mirrors, offsite };
        let json = serde_json::to_vec(&document).expect("the page encodes as JSON");
        let tag = format!("\"{}\"", &blake3::hash(&json).to_hex()[..16]);
        Ok(OverviewDocument { tag, json: Bytes::from(json) })
    }

    async fn refresh_slow_answers(&self) {
        let is_outdated = {
            let mut known = self.overviews.slow.lock();
            if known.asked.is_some_and(|asked| asked.elapsed() < ENGINES_INTERVAL) {
                return;
            }
            known.asked.replace(Instant::now()).is_none_or(|asked| asked.elapsed() > OUTDATED)
        };
        // Separately: a host that does not answer delays only the list of containers.
        let containers = self.refresh(|this, known| async move {
            if let Ok(list) = this.list_containers(EngineQuery::default()).await {
                known.lock().list = Some(list);
            }
        });
        let runs = self.refresh(|this, known| async move {
            if let Ok(runs) = this.list_runs().await {
                known.lock().runs = runs;
            }
        });
        let volumes = self.refresh(|this, known| async move {
            let (mut problems, one_copies, offsite) =
                tokio::join!(this.volume_problems(), this.one_copy_problems(), this.offsite_status());
            problems.extend(one_copies);
            let mut known = known.lock();
            (known.volumes, known.offsite) = (problems, offsite);
        });
        let outage = self.refresh(|this, known| async move {
            let outage = this.outage().await;
            known.lock().outage = outage.map(Arc::new);
        });
        let events = self.refresh(|this, known| async move {
            let since_ms = Some(Runtime::unix_time_ms().saturating_sub(EVENTS_MS));
            let query = FleetEventQuery { since_ms, limit: Some(EVENTS_MAX) };
            if let Ok(list) = this.fleet_events(query).await {
                known.lock().events = list.events;
            }
        });
        let projects = self.refresh(|this, known| async move {
            let Ok(mut all) = this.list_projects().await else { return };
            // All viewers share the document, whatever their rights.
            all.iter_mut().filter_map(|it| it.failure.as_mut()).for_each(|failure| failure.output.clear());
            let has_data = all.iter().any(|it| !it.data.is_empty());
            known.lock().projects = all;
            if has_data && let Ok(sessions) = this.list_sessions().await {
                known.lock().sessions = sessions;
            }
        });
        let mirrors = self.refresh(|this, known| async move {
            if let Ok(mirrors) = this.list_mirrors().await {
                known.lock().mirrors = mirrors;
            }
        });
        if is_outdated {
            let all = async { tokio::join!(containers, runs, volumes, outage, events, projects, mirrors) };
            let _ = Runtime::timeout(ENGINES_TIMEOUT, all).await;
        }
    }

    /// Asks for a part of the slow answers in the background. `ask` keeps the old answer on errors.
    fn refresh<F>(&self, ask: impl FnOnce(Self, Arc<Mutex<SlowAnswers>>) -> F) -> JoinHandle<()>
    where
        F: Future<Output = ()> + Send + 'static,
    {
        Runtime::spawn(ask(self.clone(), Arc::clone(&self.overviews.slow)))
    }
}

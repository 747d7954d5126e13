//! The fake fleet's sessions: `shop`, which has one point, and whose jobs end at once.

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::{TryStreamExt, stream};

use super::FakeFleet;
use crate::service::{ApiStream, PointService, SessionService};
use crate::types::*;

const JOB: &str = "job-7-42";

fn point() -> PointView {
    let holder = |node: &str| HolderView {
        node: node.to_owned(),
        state: Holding::Complete,
        responds: true,
        verified_ago_ms: 60_000,
        repaired: 0,
    };
    PointView {
        id: "pt-7-42".to_owned(),
        session: "shop".to_owned(),
        age_ms: 420_000,
        reason: "manual".to_owned(),
        bytes: 1 << 30,
        new_bytes: 84 << 20,
        paused_ms: 400,
        holders: vec![holder("beta"), holder("gamma")],
        ..PointView::default()
    }
}

impl FakeFleet {
    pub fn set_schedule(&self, schedule: PointSchedule) {
        self.state.lock().schedule = Some(schedule);
    }

    /// Lets `shop` ask for a mirror. Each look at it gets the next of these states.
    pub fn set_mirror(&self, states: Vec<MirrorView>) {
        self.state.lock().mirror = states;
    }

    fn next_mirror(&self) -> MirrorView {
        let states = &mut self.state.lock().mirror;
        if states.len() > 1 { states.remove(0) } else { states.first().cloned().unwrap_or_default() }
    }

    fn session(&self) -> SessionView {
        SessionView {
            name: "shop".to_owned(),
            version: 1,
            schedule: self.state.lock().schedule,
            home: Some("alpha".to_owned()),
            runs: vec!["db".to_owned()],
            points: 1,
            newest: Some(point()),
            jobs: vec![JobView { id: JOB.to_owned(), steps: vec!["copy".to_owned()], ..JobView::default() }],
            ..SessionView::default()
        }
    }
}

#[async_trait]
impl SessionService for FakeFleet {
    async fn list_sessions(&self) -> Result<Vec<SessionView>, ApiError> {
        self.enter("list_sessions", "").await.map(|()| vec![self.session()])
    }

    async fn inspect_session(&self, name: String) -> Result<SessionView, ApiError> {
        self.enter("inspect_session", &name).await.map(|()| self.session())
    }

    async fn edit_session(&self, name: String, edit: SessionEdit) -> Result<SessionView, ApiError> {
        self.enter("edit_session", &format!("{name} {edit:?}")).await.map(|()| self.session())
    }

    async fn remove_session(&self, name: String, force: bool) -> Result<SessionView, ApiError> {
        self.enter("remove_session", &format!("{name} {force}")).await.map(|()| self.session())
    }

    async fn session_state(&self, name: String) -> Result<SessionState, ApiError> {
        self.enter("session_state", &name).await.map(|()| SessionState::default())
    }

    async fn begin_job(&self, name: String, submission: JobSubmission) -> Result<JobPlan, ApiError> {
        self.enter("begin_job", &format!("{name} {submission:?}")).await?;
        let is_promotion = submission.kind == JobKind::Failover && submission.point.is_none();
        let promoted = if is_promotion { self.state.lock().mirror.first().cloned() } else { None };
        Ok(JobPlan {
            job: (!submission.dry_run).then(|| JOB.to_owned()),
            session: name,
            kind: submission.kind,
            from: Some("alpha".to_owned()),
            to: "beta".to_owned(),
            point: promoted.is_none().then(point),
            runs: vec!["db".to_owned()],
            discards: Vec::from_iter(promoted.and_then(|mirror| mirror.why)),
            along: Vec::new(),
        })
    }

    async fn list_generations(&self, name: String) -> Result<Vec<GenerationView>, ApiError> {
        self.enter("list_generations", &name).await?;
        let retained = GenerationView { number: 1, undo: true, ..GenerationView::default() };
        Ok(vec![retained, GenerationView { number: 2, present: true, ..GenerationView::default() }])
    }

    async fn begin_generation_job(&self, name: String, job: GenerationJob) -> Result<JobPlan, ApiError> {
        self.enter("begin_generation_job", &format!("{name} {job:?}")).await?;
        let id = (!job.dry_run).then(|| JOB.to_owned());
        Ok(JobPlan { job: id, session: name, kind: job.kind, ..JobPlan::default() })
    }

    async fn inspect_failover(&self, name: String) -> Result<FailoverDetails, ApiError> {
        self.enter("inspect_failover", &name).await.map(|()| FailoverDetails::default())
    }

    async fn edit_failover(&self, name: String, edit: FailoverEdit) -> Result<FailoverDetails, ApiError> {
        self.enter("edit_failover", &format!("{name} {edit:?}")).await?;
        Ok(FailoverDetails { wait_ms: edit.wait_ms, ..FailoverDetails::default() })
    }

    async fn list_mirrors(&self) -> Result<Vec<MirrorView>, ApiError> {
        self.enter("list_mirrors", "").await?;
        Ok(Vec::from_iter(self.state.lock().mirror.first().cloned()))
    }

    async fn inspect_mirror(&self, name: String) -> Result<MirrorView, ApiError> {
        self.enter("inspect_mirror", &name).await.map(|()| self.next_mirror())
    }

    async fn act_on_mirror(&self, name: String, order: MirrorOrder) -> Result<MirrorView, ApiError> {
        self.enter("act_on_mirror", &format!("{name} {:?}", order.action)).await.map(|()| self.next_mirror())
    }

    async fn inspect_protection(&self, name: String) -> Result<SessionProtection, ApiError> {
        self.enter("inspect_protection", &name).await.map(|_| SessionProtection::default())
    }

    async fn fleet_defaults(&self) -> Result<FleetDefaults, ApiError> {
        self.enter("fleet_defaults", "").await.map(|_| FleetDefaults::default())
    }

    async fn edit_defaults(&self, edit: DefaultsEdit) -> Result<FleetDefaults, ApiError> {
        self.enter("edit_defaults", "").await.map(|_| FleetDefaults { backups: edit.backups == Some(true) })
    }

    async fn cancel_job(&self, name: String) -> Result<SessionView, ApiError> {
        self.enter("cancel_job", &name).await.map(|()| self.session())
    }
}

#[async_trait]
impl PointService for FakeFleet {
    async fn list_points(&self, session: String) -> Result<Vec<PointView>, ApiError> {
        self.enter("list_points", &session).await.map(|()| vec![point()])
    }

    async fn inspect_point(&self, id: String) -> Result<PointView, ApiError> {
        self.enter("inspect_point", &id).await.map(|()| point())
    }

    async fn pin_point(&self, id: String, pinned: bool) -> Result<PointView, ApiError> {
        self.enter("pin_point", &id).await.map(|()| PointView { pinned, ..point() })
    }

    async fn remove_point(&self, id: String) -> Result<PointView, ApiError> {
        self.enter("remove_point", &id).await.map(|()| point())
    }

    async fn verify_point(&self, id: String) -> Result<PointView, ApiError> {
        self.enter("verify_point", &id).await.map(|()| point())
    }

    /// Tests can make it fail after its beginning.
    async fn export_point(&self, id: String, _: bool) -> Result<ApiStream<Bytes>, ApiError> {
        self.enter("export_point", &id).await?;
        let rest = self.enter("export_pack", "").await.map(|()| Bytes::from_static(b"pack"));
        Ok(Box::pin(stream::iter([Ok(Bytes::from_static(b"root")), rest])))
    }

    async fn list_point_files(
        &self,
        id: String,
        PointPath { path }: PointPath,
    ) -> Result<Vec<PointFile>, ApiError> {
        self.enter("list_point_files", &id).await?;
        Ok(vec![PointFile { path, kind: "file".to_owned(), bytes: 4, ..PointFile::default() }])
    }

    async fn read_point_file(&self, id: String, _: String) -> Result<ApiStream<Bytes>, ApiError> {
        self.enter("read_point_file", &id).await?;
        Ok(Box::pin(stream::iter([Ok(Bytes::from_static(b"text"))])))
    }

    async fn adopt_point(&self, pieces: ApiStream<Bytes>) -> Result<JobPlan, ApiError> {
        let pieces: Vec<Bytes> = pieces.try_collect().await?;
        self.enter("adopt_point", &pieces.concat().len().to_string()).await?;
        Ok(JobPlan { job: Some(JOB.to_owned()), session: "shop".to_owned(), ..JobPlan::default() })
    }

    async fn import_point(&self, pieces: ApiStream<Bytes>) -> Result<JobPlan, ApiError> {
        let pieces: Vec<Bytes> = pieces.try_collect().await?;
        self.enter("import_point", &pieces.concat().len().to_string()).await?;
        Ok(JobPlan { job: Some(JOB.to_owned()), session: "shop".to_owned(), ..JobPlan::default() })
    }
}

//! Collects the records that a new point saves of its application: session, project and runs.

use longshore_core::FormatLevel;
use longshore_model::partition::CatalogEntry;
use longshore_model::projects::{Phase, ProjectInfo};
use longshore_model::sessions::{Session, SessionInfo};

use super::failure::Failure;
use super::runner::Attempt;

fn is_removed(project: Option<&ProjectInfo>) -> bool {
    project.is_some_and(|info| info.project.phase == Phase::Removed)
}

impl Attempt {
    /// The project that belongs to the volumes which are being saved. If those are volumes that a
    /// restore, move or failover has replaced, it is the project as it was before that.
    pub(super) async fn project(&self) -> Result<Option<ProjectInfo>, Failure> {
        let router = &self.points.router;
        let session = &self.info.session;
        // `chosen` names the replaced volumes that the data job works on.
        if let Some(chosen) = session.generations.chosen {
            return Ok(router.replaced_project(&session.name, chosen.switch).await?);
        }
        if !router.knows(FormatLevel::V0_21) {
            return Ok(None);
        }
        Ok(router.project(&session.name).await?)
    }

    /// The project's present record, or the `earlier` one if `down` has removed its services since.
    /// A point without them would be the newest, and no restore could start it.
    async fn project_to_save(
        &self,
        info: &SessionInfo,
        earlier: Option<ProjectInfo>,
    ) -> Result<Option<ProjectInfo>, Failure> {
        let present = self.project().await?;
        let project = if is_removed(present.as_ref()) { earlier } else { present };

        let has_services = info.runs.iter().any(|run| run.service().is_some());
        let saves_replaced_volumes = self.info.session.generations.chosen.is_some();
        if is_removed(project.as_ref()) && has_services && !saves_replaced_volumes {
            return Err(Failure::lasting("the project was removed before its recovery point began"));
        }
        Ok(project)
    }

    /// The records that a new point saves: its session, project and runs. `earlier`: the project
    /// when the point began.
    pub(super) async fn entry(
        &self,
        info: &SessionInfo,
        earlier: Option<ProjectInfo>,
    ) -> Result<CatalogEntry, Failure> {
        let project = self.project_to_save(info, earlier).await?;

        // `info` has the runs with volumes, which cannot change during the data job. The project
        // has the others.
        let mut runs = info.runs.clone();
        if let Some(project) = &project {
            runs.extend(project.runs.iter().filter(|run| run.volumes().is_empty()).cloned());
        }

        let session =
            Session { retained: Vec::new(), generations: Default::default(), ..info.session.clone() };
        // An entry's age is the log index after which its Raft group was restarted (0: never), and
        // the log time.
        let age = (0, info.now);
        // `of_session` still needs the list of points, so that is cleared afterwards.
        let mut entry = CatalogEntry::of_session(session, age);
        entry.session.points.clear();
        Ok(CatalogEntry { project: project.map(|info| info.project.into_inner()), runs, ..entry })
    }
}

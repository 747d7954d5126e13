//! Turns a request into the draft of a job: its point, its containers, and the nodes that can take
//! it.

use longshore_api::types::*;
use longshore_core::machine::LogTime;
use longshore_core::{FormatLevel, NodeId};
use longshore_model::access::Permission;
use longshore_model::control::LeaseState;
use longshore_model::messages::host_loss::FailoverCommand;
use longshore_model::operations::SessionId;
use longshore_model::projects::{Phase, ProjectInfo, SavedProject};
use longshore_model::sessions::*;

use super::{Draft, conflict, failed};
use crate::points::WayBack;
use crate::points::{Points, Preview, test_session};
use crate::service::NodeApi;
use crate::service::keys::router_error;
use crate::service::points::sessions::session_error;
use crate::service::points::views::consistency_of;

fn without_record(name: SessionId, now: LogTime) -> SessionInfo {
    SessionInfo { session: Session::named(name), runs: Vec::new(), values: Values::new(), now }
}

impl NodeApi {
    /// The session of a point or a move. A project without data has none, or an empty one.
    pub(super) async fn session_with_data(&self, name: &SessionId) -> Result<SessionInfo, ApiError> {
        let found = self.known_session(name, false).await;
        let code = match &found {
            Ok(info) if info.runs.is_empty() => session_error(name, SessionError::NoVolumes).code,
            Err(error) if error.code == ErrorCode::NotFound => error.code,
            _ => return found,
        };
        let project = self.work.points.deployed(name).await.map_err(failed)?;
        if project.is_none_or(|project| project.services.iter().any(|service| service.cache.is_some())) {
            return found;
        }
        Err(ApiError::new(
            code,
            format!("no container of {name} has a volume, or has written to a folder of the project"),
        )
        .hint("there is nothing to back up; `longshore up --on NODE` brings it to another host"))
    }

    /// The node that the client has named, or else all that take work.
    fn targets_for(
        &self,
        draft: &Draft,
        to: Option<&str>,
        avoid: Option<NodeId>,
    ) -> Result<Vec<NodeId>, ApiError> {
        let point = draft.source.as_ref().map(|(point, _)| point).or(draft.info.session.newest());
        let named = to.map(|node| self.resolve(node)).transpose()?;
        if let Some(home) = avoid
            && named == avoid
        {
            return Err(conflict(format!("{} is on {} already", draft.name(), self.node_name(home))));
        }
        let fleet = self.work.points.fleet_with_suspects();
        let able = self.work.points.ranked(fleet, &draft.info.session, &draft.runs, point, avoid);
        let able = able.map_err(|why| conflict(format!("no node can take {}: {why}", draft.name())))?;
        match named {
            None => Ok(able),
            Some(node) if able.contains(&node) => Ok(vec![node]),
            Some(node) => {
                let name = self.node_name(node);
                let why = "it does not respond, is drained, or has no engine";
                Err(conflict(format!("{name} cannot take {}: {why}", draft.name()))
                    .hint(format!("see `longshore node inspect {name}`")))
            }
        }
    }

    fn check_responds(&self, draft: &Draft, home: NodeId) -> Result<NodeId, ApiError> {
        let silent = || {
            let name = draft.name();
            let host = self.node_name(home);
            let named =
                draft.source.as_ref().filter(|(point, _)| draft.info.session.point(point.id).is_some());
            let named =
                named.map(|(point, _)| WayBack::Failover(FailoverCommand::new(name).at_point(point.id)));
            let runs = Vec::from_iter(&draft.info.runs);
            let hint = named.or_else(|| self.work.points.way_back(&draft.info.session, &runs));
            conflict(format!("{name} is on {host}, which does not respond")).hint(match hint {
                Some(WayBack::Failover(command)) => {
                    format!("if {host} is off, bring it up elsewhere with `{command} --confirmed-off`")
                }
                Some(command @ WayBack::AskTheMirror(_)) => {
                    format!("`{command}` says what brings it up elsewhere")
                }
                Some(command) => format!("bring it up elsewhere with `{command}`"),
                None => format!("bring {host} back: no other node that responds has a recovery point"),
            })
        };
        self.work.points.responds(home).then_some(home).ok_or_else(silent)
    }

    /// The host of a project whose only data is in a cache.
    async fn host_of_cache(&self, draft: &Draft) -> Result<Option<NodeId>, ApiError> {
        if !draft.info.runs.is_empty() {
            return Ok(None);
        }
        let info = self.router.project(draft.name()).await.map_err(router_error)?;
        Ok(info.filter(|it| it.project.has_cache()).map(|it| it.project.home.unwrap_or(self.core.me)))
    }

    /// The session of a project after `down`, and the host of its data. `None`: it is not down.
    async fn data_while_down(&self, name: &SessionId) -> Result<Option<(SessionInfo, NodeId)>, ApiError> {
        let found = self.router.project(name).await.map_err(router_error)?;
        let is_removed = |it: &ProjectInfo| it.project.phase == Phase::Removed && !it.project.data.is_empty();
        let Some(ProjectInfo { project, now, .. }) = found.filter(is_removed) else { return Ok(None) };
        if !project.is_down() {
            return Err(ApiError::new(
                ErrorCode::Busy,
                format!("the containers of {name} are being removed"),
            ));
        }
        let Some(home) = project.home_while_down() else {
            let why =
                if project.removal.is_handed_back { "was handed back to Compose" } else { "is removed" };
            return Err(conflict(format!("{name} {why}")).hint("first deploy it with `longshore up`"));
        };
        let info = self.session(name, false).await?;
        Ok(Some((info.unwrap_or_else(|| without_record(name.clone(), now)), home)))
    }

    pub(super) async fn draft_point(
        &self,
        name: &SessionId,
        asked: &JobSubmission,
    ) -> Result<Draft, ApiError> {
        let found = Box::pin(self.session_with_data(name)).await;
        let has_runs = found.as_ref().is_ok_and(|info| !info.runs.is_empty());
        let while_down = if has_runs { None } else { self.data_while_down(name).await? };
        let (info, home) = match while_down {
            Some((info, home)) => (info, Some(home)),
            None => (found?, None),
        };
        let usual = info.session.policy.map(|policy| policy.consistency).unwrap_or_default();
        let consistency = asked.consistency.map_or(usual, consistency_of);
        let draft = Draft::new(
            info,
            Task::Point { reason: PointReason::Manual, label: asked.label.clone(), consistency },
        );
        let home = home.or(self.host_of_cache(&draft).await?).map_or_else(|| draft.needed_home(), Ok)?;
        Ok(Draft { targets: vec![self.check_responds(&draft, home)?], ..draft })
    }

    pub(super) fn draft_move(&self, info: SessionInfo, asked: &JobSubmission) -> Result<Draft, ApiError> {
        let draft = Draft::new(info, Task::Move);
        let home = self.check_responds(&draft, draft.needed_home()?)?;
        let mut targets = self.targets_for(&draft, asked.to.as_deref(), Some(home))?;
        // A move to the mirror copies nothing.
        let mirror = draft.info.session.swap_target(&Vec::from_iter(&draft.info.runs), draft.info.now);
        targets.sort_by_key(|node| Some(*node) != mirror);
        Ok(Draft { targets, ..draft })
    }

    /// `number`: `None` for the generation that the last switch has replaced.
    pub(super) async fn draft_undo(&self, info: SessionInfo, number: Option<u32>) -> Result<Draft, ApiError> {
        let draft = Draft::new(info, Task::Undo);
        let name = draft.name();
        draft.home()?.map(|home| self.check_responds(&draft, home)).transpose()?;
        let chosen = self.reachable_generation(&draft.info, number)?;
        let stand_in = self.host_of_cache(&draft).await?;
        let node =
            chosen.home.or(stand_in).ok_or_else(|| session_error(name, SessionError::NothingToUndo))?;

        let runs =
            self.work.points.runs_of_undo(&draft.info.session, Some(chosen.number)).await.map_err(failed)?;
        let replaced = self.router.replaced_project(name, chosen.switch).await.map_err(router_error)?;
        let project = replaced.and_then(|info| SavedProject::of(&info.project, &[]));
        let discards = self.losses_of_undo(&draft.info, &chosen).await?;
        let generation = self.router.knows(FormatLevel::V0_26).then_some(chosen.number);
        Ok(Draft { targets: vec![node], runs, project, discards, generation, ..draft })
    }

    pub(super) async fn draft_save(&self, info: SessionInfo, number: u32) -> Result<Draft, ApiError> {
        self.require_format(FormatLevel::V0_26).await?;
        let draft = Draft::new(info, Task::Save);
        let home = self.reachable_generation(&draft.info, Some(number))?.home;
        let has_caches = !self.work.points.kept_caches(draft.name()).is_empty();
        let node = home.or(has_caches.then_some(self.core.me));
        let node = node.ok_or_else(|| conflict(format!("generation {number} has no volumes")))?;
        Ok(Draft { targets: vec![node], generation: Some(number), ..draft })
    }

    /// The named point or else the session's newest, with the session that has it.
    async fn point_to_restore(
        &self,
        name: &SessionId,
        asked: &JobSubmission,
    ) -> Result<(SessionInfo, Point), ApiError> {
        let (info, point) = match &asked.point {
            Some(id) => self.known_point(id).await?,
            None => {
                let info = self.known_session(name, false).await?;
                let none = || conflict(format!("{name} has no intact recovery point"));
                let deleted = info.session.last_before_deletion();
                let usual = self.work.points.usual_point(&info.session);
                if let (JobKind::Failover, None, Some(Point { id, .. })) = (asked.kind, usual, deleted) {
                    let message = format!("{name} has no backup since `down --volumes` has deleted its data");
                    return Err(conflict(message).hint(format!(
                        "bring its host back; to go on with the deleted data instead, add `--point {id}`"
                    )));
                }
                let newest = usual.or(deleted).or(info.session.last_deploy()).cloned();
                let hint = if info.session.points.is_empty() {
                    "it has none at all: only the disk of its host has its data".to_owned()
                } else {
                    format!("see `longshore point ls {name}`")
                };
                (info, newest.ok_or_else(|| none().hint(hint))?)
            }
        };
        self.permit_in(Permission::Restore, &info.session.name).await?;
        let is_only_a_deploy = !point.reason.has_data() && asked.kind != JobKind::Test;
        if is_only_a_deploy && self.work.points.deployed(name).await.map_err(failed)?.is_some() {
            return Err(conflict(format!("{} has no data, and {name} is deployed", point.id)).hint(format!(
                "`longshore history -p {}` lists the deploys to which you can return",
                info.session.name
            )));
        }
        Ok((info, point))
    }

    async fn with_source(&self, draft: Draft, owner: &SessionInfo, point: Point) -> Result<Draft, ApiError> {
        let preview = Box::pin(self.work.points.preview(&point, &draft.task, &draft.info)).await;
        let Preview { runs, project, discards, remarks } = preview.map_err(failed)?;
        let mut view = self.point_view(owner, &point);
        // Clients of all releases state this age as the loss.
        view.age_ms += Points::loss_before_ms(&draft.info.session, point.unix_ms);
        let remarks = [draft.remarks.clone(), remarks].concat();
        Ok(Draft { source: Some((point, view)), runs, project, discards, remarks, ..draft })
    }

    /// A point goes to another session: a new one, or a project that gives up its own data.
    async fn draft_copy(
        &self,
        info: SessionInfo,
        point: &Point,
        asked: &JobSubmission,
    ) -> Result<Draft, ApiError> {
        let name = &info.session.name;
        let knows_copies = self.router.knows(FormatLevel::V0_26);
        let is_project = knows_copies && self.router.project(name).await.map_err(router_error)?.is_some();
        if !is_project && info.session.version == 0 && info.runs.is_empty() {
            return Ok(Draft::new(info, Task::Copy));
        }

        let is_unused = knows_copies && info.runs.is_empty();
        if !is_project && !is_unused {
            return Err(conflict(format!("the session {name} exists")).hint("choose a new name for the copy"));
        }
        if !asked.force && !asked.dry_run {
            let command = format!("longshore point restore {} --as {name} --force", point.id);
            return Err(conflict(format!("{name} exists, or has left data behind")).hint(format!(
                "choose a new name for the copy, or replace all data of {name} with `{command}`"
            )));
        }
        Ok(Draft::new(info, Task::Restore))
    }

    pub(super) async fn draft_restore(
        &self,
        name: SessionId,
        asked: &JobSubmission,
    ) -> Result<Draft, ApiError> {
        let (owner, point) = self.point_to_restore(&name, asked).await?;
        let draft = match (asked.kind, self.session(&name, true).await?) {
            (JobKind::Test, _) => Draft::new(without_record(test_session(&name), owner.now), Task::Test),
            (_, Some(info)) if owner.session.name == name => Draft::new(info, Task::Restore),
            (_, present) => {
                self.draft_copy(present.unwrap_or_else(|| without_record(name, owner.now)), &point, asked)
                    .await?
            }
        };
        let draft = self.with_source(draft, &owner, point).await?;
        if !draft.discards.is_empty() && !asked.force && !asked.dry_run {
            let changes = draft.discards.join(", ");
            return Err(conflict(format!("{} has changed since the point: {changes}", draft.name()))
                .hint("use --force to discard that, or --as NAME to restore a copy"));
        }
        let targets = match (draft.home()?, &asked.to) {
            (None, _) if draft.runs.is_empty() && draft.task != Task::Restore && draft.project.is_none() => {
                return Err(conflict("the point has only a cache, and a copy has none".to_owned()));
            }
            (None, _) if draft.runs.is_empty() => {
                vec![self.host_of_cache(&draft).await?.unwrap_or(self.core.me)]
            }
            (None, to) => {
                let mut targets = self.targets_for(&draft, to.as_deref(), None)?;
                // Its former host has its paths, and the volumes that the restore replaces.
                targets.sort_by_key(|node| Some(*node) != draft.info.session.home);
                targets
            }
            (Some(home), Some(to)) if self.resolve(to)? != self.check_responds(&draft, home)? => {
                return Err(conflict(format!(
                    "{} is restored where it runs, on {}",
                    draft.name(),
                    self.node_name(home)
                ))
                .hint(format!("move it afterwards with `longshore project move {}`", draft.name())));
            }
            (Some(home), _) => vec![self.check_responds(&draft, home)?],
        };
        Ok(Draft { targets, ..draft })
    }

    pub(super) async fn draft_failover(
        &self,
        info: SessionInfo,
        asked: &JobSubmission,
    ) -> Result<Draft, ApiError> {
        let mut draft = Draft::new(info, Task::Failover { is_off: asked.confirmed_off });
        let name = draft.name().clone();
        let home = draft.needed_home()?;
        if asked.confirmed_off {
            self.until_alive_or_failed(home).await;
        }
        let host = self.node_name(home);
        let lease = self.work.points.lease_of(&draft.info.session, home);
        let ending = lease.filter(|(_, state)| *state != LeaseState::Open).map(|(epoch, _)| epoch);
        match (self.work.points.responds(home), asked.confirmed_off) {
            // The end of the lease proves what the operator would have to confirm.
            (_, false) if let Some(epoch) = ending => draft.task = Task::AutoFailover { epoch },
            (true, true) => {
                let hint = format!("`longshore project move {name}` loses nothing");
                return Err(conflict(format!("{host} is not off: it has just responded")).hint(hint));
            }
            (false, false) if !asked.dry_run => {
                let message = format!("{host} does not respond, and may still run the containers of {name}");
                // With an image, a failover takes a point only if the command names it.
                let has_image =
                    Points::mirrored_image(&draft.info.session, &Vec::from_iter(&draft.info.runs)).is_some();
                let usual = self.work.points.usual_point(&draft.info.session).filter(|_| !has_image);
                let usual = usual.map(|it| it.id.to_string());
                let chosen = asked.point.iter().filter(|point| Some(*point) != usual.as_ref());
                let mut command = format!("longshore project failover {name} --confirmed-off");
                command.extend(chosen.map(|point| format!(" --point {point}")));
                command.extend(asked.to.iter().map(|node| format!(" --to {node}")));
                command.extend(asked.force.then_some(" --without-paths"));
                return Err(
                    conflict(message).hint(format!("make sure that {host} is off, then run `{command}`"))
                );
            }
            _ => {}
        }
        if let Some(mirror) = self.mirror_for_failover(&mut draft, asked).await? {
            return Ok(Draft { targets: vec![mirror.node], ..draft });
        }
        let (owner, point) = self.point_to_restore(&name, asked).await?;
        if owner.session.name != name {
            return Err(session_error(&name, SessionError::NoPoint(point.id)));
        }
        let draft = self.with_source(draft, &owner, point).await?;
        Ok(Draft { targets: self.targets_for(&draft, asked.to.as_deref(), Some(home))?, ..draft })
    }
}

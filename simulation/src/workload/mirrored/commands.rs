//! The operator's deploys and jobs.

use longshore_api::client::ClientError;
use longshore_api::types::*;

use super::{File, IMAGE, Operator, Outcome, PROJECT, insist, require, until};
use crate::engine::mirrors::Harm;
use crate::observation::applications::SERVICE_LABEL;
use crate::observation::mirrored::{Command, MirroredEvent};
use crate::plan::mirrored::Failover;

const POINT_EVERY_MS: u64 = 10_000;
const MAX_LOSS_MS: u64 = 600_000;
const MONITOR_MS: u64 = 500;

/// With a fault on top, these could destroy both copies, or would never end.
pub(super) fn needs_calm(command: Command) -> bool {
    use Command::*;
    matches!(
        command,
        DeleteHome
            | MountHome
            | DeleteMirror
            | MountMirror
            | KillHomeOfDoubtedMirror
            | RemoveNode
            | Down
            | DeleteData
            | AbandonFailover
    )
}

pub(super) fn needs_mirror(command: Command) -> bool {
    use Command::*;
    !matches!(
        command,
        AddLine | RemoveLine | AddVolume | Update | Backup | Restore | Undo | Move | Return | ReturnCutOff
    )
}

/// The fleet is right to refuse a failover or a move to such a mirror.
pub(super) fn may_be_refused(command: Command) -> bool {
    use Command::*;
    matches!(command, KillHomeDuringCatchUp | KillHomeOfDoubtedMirror | AbandonFailover | MoveWithoutLink)
}

pub(super) fn job(kind: JobKind) -> JobSubmission {
    JobSubmission { kind, ..JobSubmission::default() }
}

fn service(name: String, version: u32) -> ServiceRequest {
    let container = RunRequest {
        image: IMAGE.to_owned(),
        labels: [(SERVICE_LABEL.to_owned(), name.clone()), ("version".to_owned(), version.to_string())]
            .into(),
        volumes: vec![format!("{PROJECT}_{name}:/data")],
        ..RunRequest::default()
    };
    ServiceRequest {
        name,
        container,
        networks: vec![ServiceNetwork { name: format!("{PROJECT}_default"), ..ServiceNetwork::default() }],
        restart: ServiceRestart::Always,
        update: ServiceUpdate { monitor_ms: Some(MONITOR_MS), ..ServiceUpdate::default() },
        ..ServiceRequest::default()
    }
}

impl Operator<'_> {
    pub(super) fn is_possible(&self, command: Command) -> bool {
        use Command::*;
        let members = self.world.host_count() as usize - self.removed.borrow().len();
        match command {
            Restore => self.point.borrow().is_some(),
            Return | ReturnCutOff => !self.off.borrow().is_empty(),
            // A smaller fleet loses its majority with one host.
            KillHome
            | KillLonelyHome
            | KillHomeDuringCatchUp
            | KillHomeOfDoubtedMirror
            | CutOffHome
            | RebootHome
            | RemoveNode => members >= 3,
            _ => members >= 2,
        }
    }

    pub(super) async fn give(&self, command: Command) -> Outcome {
        let file = self.file.get();
        match command {
            Command::AddLine => self.deploy(File { has_line: true, ..file }).await,
            Command::RemoveLine => self.deploy(File { has_line: false, ..file }).await,
            Command::AddVolume => self.deploy(File { services: file.services + 1, ..file }).await,
            Command::Update => self.deploy(File { version: file.version + 1, ..file }).await,
            Command::Backup => self.back_up().await,
            Command::Restore => {
                let point = self.point.take();
                self.run_job(JobSubmission { point, force: true, ..job(JobKind::Restore) }).await
            }
            Command::Undo => {
                self.revive_all().await;
                self.run_job(job(JobKind::Undo)).await
            }
            Command::Move => self.run_job(job(JobKind::Move)).await,
            Command::MoveWithoutLink => self.run_without_link(JobKind::Move).await,
            Command::Down => {
                self.down().await?;
                self.up().await
            }
            Command::RebootHome => self.reboot_home().await,
            Command::RebootAll => self.reboot_all().await,
            Command::DeleteData => self.delete_data().await,
            Command::Failover => self.run_job(job(JobKind::Failover)).await,
            Command::FailoverToASlowMirror => self.fail_over_to_a_slow_mirror().await,
            Command::FailoverWithoutLink => self.run_without_link(JobKind::Failover).await,
            Command::AbandonFailover => self.abandon_failover().await,
            Command::KillHome
            | Command::KillLonelyHome
            | Command::KillHomeDuringCatchUp
            | Command::KillHomeOfDoubtedMirror => self.kill_home(command).await,
            Command::CutOffHome => self.cut_off_home().await,
            Command::DeleteHome => self.harm_home(Harm::Delete).await,
            Command::MountHome => self.harm_home(Harm::MountByHand).await,
            Command::DeleteMirror => self.harm_mirror(Harm::Delete).await,
            Command::MountMirror => self.harm_mirror(Harm::MountByHand).await,
            Command::KillKeepers => self.home().await.map(|home| self.world.engine(home).kill_keepers()),
            Command::Return | Command::ReturnCutOff => {
                self.revive_one(command == Command::ReturnCutOff).await;
                Ok(())
            }
            Command::RemoveNode => self.remove_node().await,
        }
    }

    fn order(&self) -> DeployOrder {
        let file = self.file.get();
        let names = (1..=file.services).map(|number| format!("db{number}"));
        let compose = ComposeProject {
            volume_keys: names.clone().map(|name| (format!("{PROJECT}_{name}"), name)).collect(),
            ..ComposeProject::default()
        };
        let services = names.map(|name| service(name, file.version)).collect();

        let mut settings = ProjectSettings::default();
        settings.mirror = file.has_line;
        settings.manual_failover = file.has_line && self.load.failover == Failover::Manual;
        if self.load.failover == Failover::MaxLoss {
            settings.every_ms = Some(POINT_EVERY_MS);
            settings.keep_ms = Some(100 * POINT_EVERY_MS);
            settings.max_loss_ms = Some(MAX_LOSS_MS);
        }
        let mut order = DeployOrder::new(DeployRequest { services, compose, ..DeployRequest::default() });
        order.settings = Some(settings);
        order
    }

    async fn deploy(&self, file: File) -> Outcome {
        self.file.set(file);
        self.up().await
    }

    /// Repeats the request until the fleet has it, so that the file counts from here on.
    pub(super) async fn up(&self) -> Outcome {
        until(async || self.order_deploy().await).await?;
        let view = until(async || self.settled_view().await).await?;
        require(view.state == ProjectState::Deployed, format!("a good deploy has failed: {:?}", view.failure))
    }

    /// Follows the hint of a refusal, so that the next attempt can succeed.
    async fn order_deploy(&self) -> Outcome {
        let Err(refusal) = self.client()?.order_deploy(PROJECT, &self.order()).await else { return Ok(()) };
        if let ClientError::Api { error: ApiError { message, hint: Some(hint), .. }, .. } = &refusal {
            Box::pin(self.return_to_a_left_volume(message, hint)).await?;
        }
        Err(refusal.into())
    }

    /// The volume of a service that a failed deploy has removed stays behind in a failover.
    async fn return_to_a_left_volume(&self, refusal: &str, hint: &str) -> Outcome {
        if hint.starts_with("to keep it, first deploy the file without it") {
            let mut order = self.order();
            let services = &mut order.request.services;
            services.retain(|service| !refusal.contains(&format!("{PROJECT}_{} ", service.name)));
            self.client()?.order_deploy(PROJECT, &order).await?;
            until(async || self.settled_view().await).await?;
        }
        if hint.starts_with("to keep it, bring ") {
            self.revive_all().await;
        } else if let Some((_, rest)) = hint.split_once(&format!("`longshore project move {PROJECT} --to ")) {
            let to = rest.split('`').next().map(str::to_owned);
            self.run_job(JobSubmission { to, ..job(JobKind::Move) }).await?;
        }
        Ok(())
    }

    /// Begins a job, and waits for its end. The fleet refuses it while it has one of its own.
    pub(super) async fn run_job(&self, submission: JobSubmission) -> Outcome {
        let dry_run = JobSubmission { dry_run: true, ..submission.clone() };
        let begin = async |submission| Ok(self.client()?.begin_job(PROJECT, submission).await?);
        let plan: JobPlan = if self.is_calm.get() {
            insist(async || begin(&submission).await).await?
        } else {
            insist(async || begin(&dry_run).await).await?;
            begin(&submission).await?
        };
        self.follow(&plan).await
    }

    pub(super) async fn follow(&self, plan: &JobPlan) -> Outcome {
        let ended = until(async || {
            let mut jobs = self.client()?.inspect_session(PROJECT).await?.jobs.into_iter();
            let job = jobs.find(|job| Some(&job.id) == plan.job.as_ref()).ok_or("the job is gone")?;
            require(!job.running, "the job does not end")?;
            Ok(job)
        });
        ended.await?.error.map_or(Ok(()), |error| Err(error.into()))
    }

    async fn back_up(&self) -> Outcome {
        self.point.take();
        self.run_job(job(JobKind::Point)).await?;
        let newest = self.client()?.inspect_session(PROJECT).await?.newest;
        self.point.replace(newest.map(|point| point.id));
        self.tell(MirroredEvent::ChosePoint);
        Ok(())
    }

    async fn down(&self) -> Outcome {
        insist(async || Ok(self.client()?.remove_project(PROJECT, false).await?)).await?;
        until(async || self.settled_view().await).await.map(drop)
    }

    async fn delete_data(&self) -> Outcome {
        self.settle().await?;
        self.down().await?;
        self.tell(MirroredEvent::Deleted);
        insist(async || Ok(self.client()?.delete_project_data(PROJECT, &DataDeletion::default()).await?))
            .await?;
        until(async || self.check_no_others(&[])).await?;
        self.up().await
    }
}

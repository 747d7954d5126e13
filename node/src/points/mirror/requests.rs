//! What other nodes ask about the copies on this host, for `status`, `up`, `doctor` and operators.
//! Since release 0.30.0.

use std::sync::Arc;
use std::time::Duration;

use bincode::{Decode, Encode};
use bytes::Bytes;
use longshore_core::{Instant, NodeId, Runtime};
use longshore_mirror::{Member, Mode};
use longshore_model::operations::SessionId;
use longshore_model::sessions::{CopyFault, MirrorChange, Proposal, RecordChange, SessionChange};

use super::staging::image_bytes;
use crate::points::Points;
use crate::points::calls::Call;
use crate::points::failure::Failure;
use crate::ports::mirrors::*;
use crate::wire;

/// The smallest image.
const TRIAL_BYTES: u64 = 256 << 20;
const TRIAL_TIMEOUT: Duration = Duration::from_secs(30);
const TRIAL_POLL: Duration = Duration::from_millis(50);

/// A request about mirrored images. The comment of each variant begins with the type of its reply.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(crate) enum MirrorCall {
    /// [`CopyView`].
    Look(CopyId),
    /// [`MirrorRoom`]. It fails if the host cannot serve a copy.
    Room,
    /// `()`: the host has formatted, mounted, synced and deleted a small image.
    TryMount,
    /// `()`. The receiver is the home of the session's present image.
    Act { session: SessionId, action: MirrorAction },
}

/// What an operator can do to the present image of a session.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub(crate) enum MirrorAction {
    /// Accepts the home's copy despite its doubt. The mirror then becomes equal to it.
    Trust,
    /// Deletes the mirror's copy, so that the fleet makes a new one.
    Renew,
    /// Compares the two copies now.
    Check,
}

/// The space of a host that can serve copies.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub(crate) struct MirrorRoom {
    pub(crate) free_bytes: u64,
}

/// The state of one copy, as its host sees it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub(crate) struct CopyView {
    /// Its processes answer. Otherwise only `fault` means anything.
    pub(crate) is_served: bool,
    pub(crate) fault: Option<CopyFault>,
    pub(crate) size_bytes: u64,
    pub(crate) is_mounted: bool,
    /// Why the mounted file system is smaller than it should be.
    pub(crate) cannot_grow: Option<String>,
    pub(crate) progress: CopyProgress,
    /// Why a home has no link to its mirror.
    pub(crate) trouble: Option<String>,
    /// Why it would not be promoted or mounted.
    pub(crate) doubt: Option<String>,
    /// A promotable mirror has all synced writes until this time, by its wall clock.
    pub(crate) whole_until_ms: Option<u64>,
}

/// How far the two copies are. See [`Progress`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Encode, Decode)]
pub(crate) enum CopyProgress {
    #[default]
    Alone,
    Comparing {
        done_bytes: u64,
    },
    CatchingUp {
        missing_bytes: u64,
    },
    /// The home answers no sync without its mirror.
    Mirrored,
    /// The mirror has a link to its home.
    Following,
}

impl MirrorRoom {
    /// The size of a new image for volumes with so many bytes, unless they have very many files.
    pub(crate) fn needed_for(bytes: u64) -> u64 {
        image_bytes(0, bytes)
    }
}

impl CopyView {
    fn of(Report { status, mount, .. }: Report, fault: Option<CopyFault>) -> Self {
        let can_be_promoted =
            status.role == Role::Mirror && status.contents == Contents::Whole && status.doubt.is_none();
        Self {
            is_served: true,
            fault,
            size_bytes: status.size,
            is_mounted: matches!(mount, Mount::Mounted { .. }),
            cannot_grow: if let Mount::Mounted { cannot_grow } = mount { cannot_grow } else { None },
            progress: match status.progress {
                Progress::Alone => CopyProgress::Alone,
                Progress::Comparing { done_bytes } => CopyProgress::Comparing { done_bytes },
                Progress::CatchingUp { missing_bytes } => CopyProgress::CatchingUp { missing_bytes },
                Progress::Mirrored => CopyProgress::Mirrored,
                Progress::Following => CopyProgress::Following,
            },
            trouble: status.trouble.map(|trouble| trouble.to_string()),
            doubt: status.doubt.map(|doubt| doubt.to_string()),
            whole_until_ms: can_be_promoted.then_some(status.whole_until_ms),
        }
    }
}

impl Points {
    pub(crate) async fn view_copy_at(
        self: &Arc<Self>,
        node: NodeId,
        copy: CopyId,
    ) -> Result<CopyView, Failure> {
        self.ask(node, Call::Mirror(MirrorCall::Look(copy))).await
    }

    /// Fails if a node cannot serve a copy. The text names the remedy.
    pub(crate) async fn mirror_room_at(self: &Arc<Self>, node: NodeId) -> Result<MirrorRoom, Failure> {
        self.ask(node, Call::Mirror(MirrorCall::Room)).await
    }

    /// Lets a node try a real mount.
    pub(crate) async fn try_mount_at(self: &Arc<Self>, node: NodeId) -> Result<(), Failure> {
        self.ask(node, Call::Mirror(MirrorCall::TryMount)).await
    }

    pub(crate) async fn act_on_mirror_at(
        self: &Arc<Self>,
        home: NodeId,
        session: SessionId,
        action: MirrorAction,
    ) -> Result<(), Failure> {
        self.ask(home, Call::Mirror(MirrorCall::Act { session, action })).await
    }

    pub(in crate::points) async fn answer_about_mirrors(self: &Arc<Self>, call: MirrorCall) -> Bytes {
        match call {
            MirrorCall::Look(copy) => wire::encode_reply(&Ok::<_, Failure>(self.view_copy(copy).await)),
            MirrorCall::Room => wire::encode_reply(&self.mirror_room().await),
            MirrorCall::TryMount => wire::encode_reply(&self.try_mount().await),
            MirrorCall::Act { session, action } => {
                wire::encode_reply(&self.act_on_mirror(&session, action).await)
            }
        }
    }

    async fn view_copy(&self, copy: CopyId) -> CopyView {
        let fault = self.local_copies().fault(copy);
        match self.order_copy(copy, Order::Look).await {
            Ok(report) => CopyView::of(report, fault),
            Err(_) => CopyView { fault, ..CopyView::default() },
        }
    }

    async fn mirror_room(&self) -> Result<MirrorRoom, Failure> {
        Ok(MirrorRoom { free_bytes: self.mirror_host()?.room().await? })
    }

    async fn try_mount(&self) -> Result<(), Failure> {
        // No session has an empty name.
        let _turn = self.mirrors.turns.take(String::new()).await;
        let host = self.mirror_host()?;
        host.room().await?;
        // A node that was killed may have left the last trial.
        host.remove(TRIAL_COPY).await?;

        let trial = async {
            let home = Member { node: self.core.me.0, copy: TRIAL_COPY };
            host.create(TRIAL_COPY, Record::new(TRIAL_COPY.0, home, Mode::Manual), TRIAL_BYTES).await?;
            host.start(TRIAL_COPY).await?;
            let began = Instant::now();
            loop {
                match self.order_copy(TRIAL_COPY, Order::Mount).await?.mount {
                    Mount::Mounted { .. } => return host.sync(TRIAL_COPY).await,
                    Mount::Failed { why } => return Err(CopyError::Host(why)),
                    _ if began.elapsed() > TRIAL_TIMEOUT => return Err(CopyError::Silent),
                    _ => Runtime::sleep(TRIAL_POLL).await,
                }
            }
        };
        let outcome = trial.await;
        Ok(outcome.and(host.remove(TRIAL_COPY).await)?)
    }

    async fn act_on_mirror(self: &Arc<Self>, name: &SessionId, action: MirrorAction) -> Result<(), Failure> {
        let _turn = self.mirrors.turns.take(name.to_string()).await;
        let present_record = async || {
            let info = self.refresh_copies(name).await?;
            let image =
                info.as_ref().and_then(|info| info.session.present_image(&Vec::from_iter(&info.runs)));
            let record = image.filter(|image| image.home() == self.core.me).map(|image| image.record);
            record.ok_or_else(|| Failure::lasting(format!("it has no mirrored image of {name}")))
        };
        let copy = present_record().await?.home.copy;
        let propose = async |change| {
            let proposal = Proposal { version: present_record().await?.version, change };
            self.change(name, SessionChange::Mirror(MirrorChange::Propose { image: copy, proposal })).await
        };

        let report = self.order_copy(copy, Order::Look).await?;
        match action {
            MirrorAction::Check if report.status.progress != Progress::Mirrored => {
                return Err(Failure::lasting("the copies can be compared only while they are in sync"));
            }
            MirrorAction::Check => drop(self.order_copy(copy, Order::Check).await?),
            MirrorAction::Renew if !matches!(report.mount, Mount::Mounted { .. }) => {
                return Err(Failure::lasting(
                    "its image is not mounted, so the mirror may have the only good copy",
                ));
            }
            MirrorAction::Renew => drop(propose(RecordChange::SetMirror(None)).await?),
            MirrorAction::Trust if report.status.doubt.is_none() => {
                return Err(Failure::lasting("its copy is not in doubt"));
            }
            MirrorAction::Trust
                if let Some(doubt @ (Doubt::Deleted | Doubt::Foreign | Doubt::InUse)) =
                    report.status.doubt =>
            {
                return Err(Failure::lasting(format!("its copy cannot be trusted: {doubt}")));
            }
            MirrorAction::Trust => {
                // The mirror goes only once the home has accepted its own files. It must go, since
                // it refuses a home with older data, and that puts the home in doubt again.
                for change in [RecordChange::Behind, RecordChange::SetMirror(None)] {
                    propose(change).await?;
                    self.order_copy(copy, Order::Observe(present_record().await?)).await?;
                    self.order_copy(copy, Order::Trust).await?;
                }
                self.local_copies().set_fault(copy, None);
            }
        }
        self.look(name.clone(), crate::points::Duty::Mirror);
        Ok(())
    }
}

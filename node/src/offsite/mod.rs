//! Opens the fleet's targets on this node. `docs/design/offsite.md` explains the whole.
//!
//! Holders copy points in `points/offsite/`, the control leader stores snapshots in
//! `service/offsite/`, and `system/rebuild.rs` begins a rebuild.
//!
//! Must never: log or show credentials or a recovery key.

mod history;
mod key;
mod snapshots;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bincode::{Decode, Encode};
use longshore_api::types::NewTarget;
use longshore_model::codec;
use longshore_model::control::ControlState;
use longshore_model::offsite::{TargetPlace, TargetRecord};
use longshore_offsite::{Credentials, ErrorKind, Location, Target, TargetError, TargetOptions, WriterId};
use parking_lot::Mutex;
use zeroize::Zeroizing;

pub(crate) use self::history::{History, point_view, utc};
pub(crate) use self::key::RecoveryKey;
pub(crate) use self::snapshots::{Unread, point_keys, read_control};
use crate::core::Core;
use crate::core::credentials::{TARGET_SECRETS, open_project_secret, seal_project_secret};
use crate::ports::ConnectTarget;

/// The content of [`TargetRecord::sealed`].
#[derive(Clone, Encode, Decode)]
pub(crate) struct TargetSecrets {
    pub(crate) key: RecoveryKey,
    /// The access key, its secret, and a session token.
    credentials: Option<(String, String, Option<String>)>,
}

impl TargetSecrets {
    pub(crate) fn new(key: RecoveryKey, credentials: Option<&Credentials>) -> Self {
        let credentials =
            credentials.map(|it| (it.access_key.clone(), it.secret_key.clone(), it.token.clone()));
        Self { key, credentials }
    }

    pub(crate) fn of(state: &ControlState, record: &TargetRecord) -> Option<Self> {
        codec::decode(&open_project_secret(state, TARGET_SECRETS, &record.sealed)?).ok()
    }

    /// `None`: there is no fleet yet.
    pub(crate) fn seal(&self, state: &ControlState) -> Option<Vec<u8>> {
        let plain = Zeroizing::new(codec::encode(self).ok()?);
        Some(seal_project_secret(state.data_key()?.1, TARGET_SECRETS, &plain))
    }

    fn credentials(&self) -> Option<Credentials> {
        let (access_key, secret_key, token) = self.credentials.clone()?;
        Some(Credentials { access_key, secret_key, token })
    }
}

pub(crate) fn location(place: &TargetPlace) -> Location {
    let TargetPlace { url, endpoint, region, virtual_host, ca_pem } = place.clone();
    Location { url, endpoint, region, virtual_host, ca_pem }
}

/// A target's URL with its options, for a hint.
pub(crate) fn as_arguments(place: &TargetPlace) -> String {
    let mut words = vec![place.url.clone()];
    words.extend(place.endpoint.iter().map(|endpoint| format!("--endpoint {endpoint}")));
    words.extend(place.region.iter().map(|region| format!("--region {region}")));
    words.extend(place.virtual_host.then(|| "--virtual-host".to_owned()));
    words.extend(place.ca_pem.is_some().then(|| "--ca FILE".to_owned()));
    words.extend(place.url.starts_with("s3:").then(|| "--credentials-file FILE".to_owned()));
    words.join(" ")
}

/// Whether `rebuild --rehearse` has made the fleet, which then only reads this target.
pub(crate) fn is_rehearsal(record: &TargetRecord) -> bool {
    WriterId(record.writer) == WriterId::REHEARSAL
}

/// What a user has given. The error is for that user.
pub(crate) fn read_request(new: &NewTarget) -> Result<(TargetPlace, Option<Credentials>), String> {
    let NewTarget { url, endpoint, region, virtual_host, ca_pem, .. } = new.clone();
    let mut location = Location { url, endpoint, region, virtual_host, ca_pem };
    location.check()?;

    let mut credentials = None;
    if let Some(text) = &new.credentials {
        let file =
            data_encoding::BASE64.decode(text.as_bytes()).map_err(|_| "the credentials are not Base64")?;
        let file = Zeroizing::new(file);
        credentials = Some(Credentials::parse(&file)?);
        location = location.with_server_of(&file)?;
    }
    let Location { url, endpoint, region, virtual_host, ca_pem } = location;
    Ok((TargetPlace { url, endpoint, region, virtual_host, ca_pem }, credentials))
}

/// A target, ready for requests.
#[derive(Clone)]
pub(crate) struct OpenTarget {
    pub(crate) name: String,
    pub(crate) record: TargetRecord,
    pub(crate) key: RecoveryKey,
    pub(crate) target: Target,
}

/// Gives this node access to the fleet's backup targets. One per node.
pub(crate) struct Offsite {
    core: Arc<Core>,
    connect: ConnectTarget,
    /// All uploads of this node to a target share its connections and its rate limit.
    open: Mutex<BTreeMap<String, OpenTarget>>,
}

impl Offsite {
    pub(crate) fn new(core: Arc<Core>, connect: ConnectTarget) -> Self {
        Self { core, connect, open: Mutex::default() }
    }

    /// `None`: the default. Sends no request.
    pub(crate) fn open(&self, name: Option<&str>) -> Result<OpenTarget, TargetError> {
        let found = self.core.group.with_state(|state| {
            self.open.lock().retain(|name, _| state.targets.all.contains_key(name));
            let (name, record) = state.targets.get(name)?;
            let settings = TargetRecord { snapshot: None, error: None, ..record.clone() };
            Some((name.clone(), TargetSecrets::of(state, record)?, settings))
        });
        let missing =
            || name.map_or("the fleet has no target".to_owned(), |it| format!("there is no target {it:?}"));
        let (name, secrets, record) = found.ok_or_else(|| ErrorKind::Missing.because(missing()))?;
        if let Some(open) = self.open.lock().get(&name).filter(|open| open.record == record) {
            return Ok(open.clone());
        }
        let open = self.connect(name.clone(), record, &secrets)?;
        self.open.lock().insert(name, open.clone());
        Ok(open)
    }

    /// The same for a target that need not be on record.
    pub(crate) fn connect(
        &self,
        name: String,
        record: TargetRecord,
        secrets: &TargetSecrets,
    ) -> Result<OpenTarget, TargetError> {
        let objects = (self.connect)(&location(&record.place), secrets.credentials().as_ref())?;
        let options = TargetOptions {
            fleet: self.core.fleet.0,
            writer: WriterId(record.writer),
            lock: record.lock_ms.map(Duration::from_millis),
            bytes_per_s: record.bytes_per_s,
        };
        let target = Target::new(objects, options);
        Ok(OpenTarget { name, record, key: secrets.key.clone(), target })
    }
}

//! Why work on a point has failed, in words for the operator.

use bincode::{Decode, Encode};
use longshore_model::sessions::SessionError;
use longshore_storage::blobs::BlobError;
use longshore_volumes::PointError;

use crate::containers::leases::LeaseError;
use crate::docker::EngineError;
use crate::fleet::ring::PartitionRouterError;
use crate::ports::VolumeError;

/// An error for the operator, and whether it is worth a retry.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode, thiserror::Error)]
#[error("{text}")]
pub(crate) struct Failure {
    pub(crate) text: String,
    /// Whether another attempt may succeed.
    pub(crate) may_pass: bool,
}

impl Failure {
    /// A failure that another attempt may not have.
    pub(super) fn transient(text: impl ToString) -> Self {
        Self { text: text.to_string(), may_pass: true }
    }

    /// A failure that every attempt would have.
    pub(crate) fn lasting(text: impl ToString) -> Self {
        Self { text: text.to_string(), may_pass: false }
    }

    pub(super) fn no_engine() -> Self {
        Self::lasting("the node runs without a Docker engine")
    }

    /// Puts the name of a node, a service or a file in front of the text.
    pub(super) fn at(self, place: &str) -> Self {
        Self { text: format!("{place}: {}", self.text), ..self }
    }
}

impl From<PartitionRouterError> for Failure {
    fn from(error: PartitionRouterError) -> Self {
        Self::transient(error)
    }
}

impl From<SessionError> for Failure {
    fn from(error: SessionError) -> Self {
        Self { may_pass: error == SessionError::Starting, text: error.to_string() }
    }
}

impl From<EngineError> for Failure {
    fn from(error: EngineError) -> Self {
        Self { may_pass: error.is_transient(), text: error.to_string() }
    }
}

impl From<VolumeError> for Failure {
    fn from(error: VolumeError) -> Self {
        match error {
            VolumeError::Engine(error) => error.into(),
            VolumeError::NotCovered { .. } | VolumeError::NoGuard => Self::lasting(error),
            _ => Self::transient(error),
        }
    }
}

impl From<LeaseError> for Failure {
    fn from(error: LeaseError) -> Self {
        Self::transient(error)
    }
}

impl From<PointError> for Failure {
    fn from(error: PointError) -> Self {
        let may_pass =
            matches!(error, PointError::Io { .. } | PointError::Changed { .. } | PointError::Differs { .. });
        Self { may_pass, text: error.to_string() }
    }
}

impl From<BlobError> for Failure {
    fn from(error: BlobError) -> Self {
        if error.is_want_of_room() { Self::transient("no free space") } else { Self::transient(error) }
    }
}

impl From<std::io::Error> for Failure {
    fn from(error: std::io::Error) -> Self {
        Self::transient(error)
    }
}

/// Runs work that blocks on another thread.
pub(super) async fn blocking<T: Send + 'static, E: Into<Failure> + Send + 'static>(
    work: impl FnOnce() -> Result<T, E> + Send + 'static,
) -> Result<T, Failure> {
    longshore_core::Runtime::blocking(work).await?.map_err(Into::into)
}

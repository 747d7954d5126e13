//! A typed client of the API, over a unix socket, TCP, TLS or memory. It opens a connection for
//! each request, which suits a command line and tests on the node's own host. [`KeyConnection`]
//! reuses its connection, for many requests of keys.
//!
//! Must never: retry a request. Only the caller knows what may be done twice; the variants of
//! [`ClientError`] tell what happened.

pub use crate::connector::{Target, TargetError};
pub use crate::endpoints::{AuditExport, KeyConnection};
pub use crate::http_client::{Client, ClientError, Download, RawReply, Route, Watch};
pub use crate::tls::{TlsClient, TlsError, Trust};
use crate::types::OperationView;

/// A watch of one operation.
pub type OperationWatch = Watch<OperationView>;

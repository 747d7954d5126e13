//! Errors of commands: message, hint and exit code.

use crate::client::{ClientError, TargetError};
use crate::config::ConfigError;
use crate::listener::BindError;
use crate::types::{ApiError, ErrorCode};

/// How a command ended. The exit codes are part of the interface.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Exit {
    Done,
    Failed,
    Usage,
    Denied,
    NoQuorum,
    /// Some parts succeeded, others failed.
    Partial,
    /// Ctrl-C.
    Interrupted,
    /// The exit code of a command in a container (`op exec`, `op run -it`).
    Command(u8),
}

impl Exit {
    pub fn code(self) -> u8 {
        match self {
            Self::Done => 0,
            Self::Failed => 1,
            Self::Usage => 2,
            Self::Denied => 3,
            Self::NoQuorum => 4,
            Self::Partial => 5,
            Self::Interrupted => 130,
            Self::Command(code) => code,
        }
    }

    fn of(code: ErrorCode) -> Self {
        match code {
            ErrorCode::Invalid | ErrorCode::TooLarge => Self::Usage,
            ErrorCode::Denied | ErrorCode::Unauthenticated => Self::Denied,
            ErrorCode::NoQuorum => Self::NoQuorum,
            ErrorCode::NotFound
            | ErrorCode::Conflict
            | ErrorCode::OutcomeUnknown
            | ErrorCode::Busy
            | ErrorCode::Internal => Self::Failed,
        }
    }
}

/// A failed command.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct CliError {
    pub exit: Exit,
    /// What failed and why. If empty, nothing is printed.
    pub message: String,
    /// What to do about it.
    pub hint: Option<String>,
    /// The id of the failed request, to find it in the node's log.
    pub request_id: Option<String>,
}

impl CliError {
    pub fn new(exit: Exit, message: impl Into<String>) -> Self {
        Self { exit, message: message.into(), hint: None, request_id: None }
    }

    /// Exits with `exit` and prints nothing.
    pub fn quiet(exit: Exit) -> Self {
        Self::new(exit, "")
    }

    pub fn hint(mut self, hint: impl Into<String>) -> Self {
        self.hint = Some(hint.into());
        self
    }

    /// Adds a hint if there is none.
    pub fn or_hint(mut self, hint: impl Into<String>) -> Self {
        self.hint.get_or_insert(hint.into());
        self
    }
}

impl From<ApiError> for CliError {
    fn from(error: ApiError) -> Self {
        let exit = Exit::of(error.code);
        let hint = error.hint.or_else(|| {
            let hint = match error.code {
                ErrorCode::NoQuorum => "nothing was done; `longshore node ls` shows which nodes are missing",
                ErrorCode::OutcomeUnknown => {
                    "the change may have been applied; check the state before you try again"
                }
                ErrorCode::Busy => "nothing was done; try again in a moment",
                ErrorCode::Internal => "see the node's log",
                ErrorCode::Denied => {
                    "`longshore access whoami` shows who you are for the node, and what you may do"
                }
                ErrorCode::Unauthenticated => {
                    "set LONGSHORE_TOKEN to a valid access token, or DOCKER_CERT_PATH to the folder of a \
                     certificate"
                }
                _ => return None,
            };
            Some(hint.to_owned())
        });
        Self { exit, message: error.message, hint, request_id: None }
    }
}

impl From<ClientError> for CliError {
    fn from(error: ClientError) -> Self {
        let message = error.to_string();
        match error {
            ClientError::Api { error, request_id } => Self { request_id, ..error.into() },
            ClientError::NotRunning { .. } => Self::new(Exit::Failed, message).hint(
                "start it with `longshore serve` (or `longshore init`), or name another node with --host",
            ),
            ClientError::NoPermission { .. } => {
                Self::new(Exit::Failed, message).hint("run this command as the user that runs the node")
            }
            // The message says what to do.
            ClientError::Tls { .. } => Self::new(Exit::Failed, message),
            ClientError::Unreachable { .. } => {
                Self::new(Exit::Failed, message).hint("name another node with --host")
            }
            ClientError::Interrupted { .. } => Self::new(Exit::Failed, message)
                .hint("the change may have been applied; check the state before you try again"),
            ClientError::NotUnderstood { .. } => Self::new(Exit::Failed, message)
                .hint("check that the address is that of a longshore node, and that its version matches"),
        }
    }
}

impl From<ConfigError> for CliError {
    fn from(error: ConfigError) -> Self {
        Self::new(Exit::Usage, error.to_string())
    }
}

impl From<TargetError> for CliError {
    fn from(error: TargetError) -> Self {
        Self::new(Exit::Usage, error.to_string())
    }
}

impl From<BindError> for CliError {
    fn from(error: BindError) -> Self {
        let hint = match &error {
            BindError::SocketInUse { .. } => Some("stop that node, or choose another folder with --data-dir"),
            BindError::PathTooLong { .. } => Some("choose a shorter --data-dir"),
            BindError::PortInUse { .. } => {
                Some("choose another port with --api IP:PORT, or turn the TCP listener off with --api none")
            }
            BindError::NotASocket { .. } | BindError::Io { .. } => None,
        };
        Self { hint: hint.map(str::to_owned), ..Self::new(Exit::Failed, error.to_string()) }
    }
}

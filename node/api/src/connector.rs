//! Connects the client to a node: over a unix socket, TCP, TLS, or memory.

use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use tokio::net::{TcpStream, UnixStream};

#[cfg(any(test, feature = "testing"))]
use crate::listener::MemoryDialer;
use crate::listener::{BoxFuture, ByteStream};
use crate::tls::{TlsClient, TlsError};

/// The address of a node's API.
#[derive(Debug, Clone)]
pub enum Target {
    Unix(PathBuf),
    /// `host:port`; reads only.
    Tcp(String),
    /// `host:port`, over TLS.
    Https {
        authority: String,
        tls: TlsClient,
    },
    /// In the same process, for tests and simulation.
    #[cfg(any(test, feature = "testing"))]
    Memory(MemoryDialer),
}

/// Why a value of `--host` is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TargetError {
    #[error(
        "{0:?} is not the address of a node; write unix:///PATH, a path, https://HOST:7443, or \
         http://127.0.0.1:7400"
    )]
    NotAnAddress(String),
    #[error(
        "{0:?}: https needs an access token (LONGSHORE_TOKEN) or a certificate (DOCKER_CERT_PATH, its folder)"
    )]
    Https(String),
    #[error(
        "an access token is not sent to {0}, because others could read it; use https://HOST:7443 or a unix \
         socket, or unset LONGSHORE_TOKEN and LONGSHORE_TOKEN_FILE"
    )]
    TokenOverHttp(String),
}

impl Target {
    /// Parses `unix:///PATH`, `http://HOST:PORT`, `IP:PORT` or a path.
    pub fn parse(text: &str) -> Result<Self, TargetError> {
        Self::parse_with(text, None)
    }

    /// Like [`Self::parse`], but also parses `https://HOST:PORT` if there are settings for TLS.
    pub fn parse_with(text: &str, tls: Option<&TlsClient>) -> Result<Self, TargetError> {
        let wrong = || TargetError::NotAnAddress(text.to_owned());
        if let Some(path) = text.strip_prefix("unix://") {
            return if path.starts_with('/') { Ok(Self::Unix(path.into())) } else { Err(wrong()) };
        }
        let authority_of = |rest: &str| {
            let authority = rest.strip_suffix('/').unwrap_or(rest);
            if is_authority(authority) { Ok(authority.to_owned()) } else { Err(wrong()) }
        };
        if let Some(rest) = text.strip_prefix("https://") {
            let tls = tls.ok_or_else(|| TargetError::Https(text.to_owned()))?.clone();
            return Ok(Self::Https { authority: authority_of(rest)?, tls });
        }
        if let Some(rest) = text.strip_prefix("http://") {
            return authority_of(rest).map(Self::Tcp);
        }
        if text.parse::<SocketAddr>().is_ok() {
            return Ok(Self::Tcp(text.to_owned()));
        }
        if text.is_empty() || text.contains("://") {
            return Err(wrong());
        }
        Ok(Self::Unix(Path::new(text).to_owned()))
    }

    pub(crate) fn connect(&self) -> BoxFuture<'_, io::Result<Box<dyn ByteStream>>> {
        Box::pin(async move {
            Ok(match self {
                Self::Unix(path) => Box::new(UnixStream::connect(path).await?) as Box<dyn ByteStream>,
                Self::Tcp(authority) => {
                    let stream = TcpStream::connect(authority.as_str()).await?;
                    stream.set_nodelay(true)?;
                    Box::new(stream)
                }
                Self::Https { authority, tls } => Box::new(tls.connect(authority).await?),
                #[cfg(any(test, feature = "testing"))]
                Self::Memory(dialer) => Box::new(dialer.dial()?),
            })
        })
    }

    /// The reason if `error`, from a request over a new connection, says that the node refused the
    /// connection itself.
    pub(crate) fn refusal(&self, error: &(dyn std::error::Error + 'static)) -> Option<TlsError> {
        let Self::Https { tls, .. } = self else { return None };
        tls.refusal(error)
    }

    /// The `Host` header.
    pub(crate) fn host(&self) -> &str {
        match self {
            Self::Tcp(authority) | Self::Https { authority, .. } => authority,
            Self::Unix(_) => "localhost",
            #[cfg(any(test, feature = "testing"))]
            Self::Memory(_) => "localhost",
        }
    }
}

impl std::fmt::Display for Target {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Unix(path) => write!(f, "unix://{}", path.display()),
            Self::Tcp(authority) => write!(f, "http://{authority}"),
            Self::Https { authority, .. } => write!(f, "https://{authority}"),
            #[cfg(any(test, feature = "testing"))]
            Self::Memory(_) => f.write_str("memory"),
        }
    }
}

/// Whether `text` is `host:port` and nothing else.
fn is_authority(text: &str) -> bool {
    let Some((host, port)) = text.rsplit_once(':') else { return false };
    let plain = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '[' | ']' | ':' | '_');
    !host.is_empty() && host.chars().all(plain) && port.parse::<u16>().is_ok()
}

#[cfg(test)]
mod tests {
    use super::super::tls::Trust;
    use super::*;

    #[test]
    fn target_is_a_socket_path_or_an_http_address() {
        let cases = [
            ("unix:///run/x.sock", Some("unix:///run/x.sock")),
            ("/run/x.sock", Some("unix:///run/x.sock")),
            ("x.sock", Some("unix://x.sock")),
            ("http://127.0.0.1:7400", Some("http://127.0.0.1:7400")),
            ("http://localhost:7400/", Some("http://localhost:7400")),
            ("http://[::1]:7400", Some("http://[::1]:7400")),
            ("127.0.0.1:7400", Some("http://127.0.0.1:7400")),
            ("unix://x.sock", None),
            ("http://127.0.0.1", None),
            ("http://127.0.0.1:99999", None),
            ("http://127.0.0.1:7400/v1", None),
            ("https://127.0.0.1:7400", None),
            ("ftp://x", None),
            ("", None),
        ];
        for (text, expected) in cases {
            let parsed = Target::parse(text).ok().map(|target| target.to_string());
            assert_eq!(parsed.as_deref(), expected, "{text:?}");
        }
        let tls = TlsClient::new(Trust::Fleet([0; 32]), None).unwrap();
        for (text, expected) in [
            ("https://ash:7443", Some("https://ash:7443")),
            ("https://[::1]:7443/", Some("https://[::1]:7443")),
            ("http://127.0.0.1:7400", Some("http://127.0.0.1:7400")),
            ("https://ash", None),
            ("https://ash:7443/v1", None),
        ] {
            let parsed = Target::parse_with(text, Some(&tls)).ok().map(|target| target.to_string());
            assert_eq!(parsed.as_deref(), expected, "{text:?}");
        }
    }
}

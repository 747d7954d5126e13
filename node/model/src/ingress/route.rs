//! A route: it leads the requests for a name and a path to a service.

use bincode::{Decode, Encode};

use crate::container::SecretMount;

/// How a container is spoken to.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
pub enum Protocol {
    #[default]
    Http,
    H2c,
    Https,
}

/// What a route needs. Of several for one name, the last variant counts.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
pub enum Tls {
    /// No certificate, and no redirect to HTTPS.
    Off,
    #[default]
    On,
    /// Its name is proved through DNS.
    Dns,
}

/// A service that decides whether a request may pass.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct ForwardAuth {
    pub project: String,
    pub service: String,
    pub port: u16,
    pub path: String,
    /// They are copied from its answer to the request.
    pub headers: Vec<String>,
}

/// See the module's docs.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct Route {
    pub domain: String,
    /// Without a slash at its end, so it is empty for all paths.
    pub path: String,
    pub strips: bool,
    /// `None`: the only port of the image.
    pub port: Option<u16>,
    pub protocol: Protocol,
    pub tls: Tls,
    pub body_bytes_max: Option<u64>,
    /// Another name.
    pub redirect: Option<String>,
    /// Subnets. Empty: all clients.
    pub allow: Vec<String>,
    /// A file of htpasswd. Hosts use the present value of one of the fleet's secrets.
    pub logins: Option<SecretMount>,
    pub forward_auth: Option<ForwardAuth>,
}

//! The real [`Edge`].

use std::net::{IpAddr, SocketAddr};

use longshore_api::config::{IngressConfig, ProxyConfig};

use super::programs::Program;
use crate::ports::{Edge, EdgeProgram, proxy};

pub(super) struct HostEdge {
    name_servers: Vec<SocketAddr>,
    dns: Option<Program>,
    addresses: Option<Program>,
}

impl HostEdge {
    pub(super) fn new(ingress: &IngressConfig, proxy: &ProxyConfig) -> Self {
        Self {
            name_servers: proxy.upstreams.clone(),
            dns: ingress.dns_command.clone().map(|path| Program::new(path, "dns", 10)),
            addresses: ingress.address_command.clone().map(|path| Program::new(path, "addresses", 1)),
        }
    }

    fn program(&self, which: EdgeProgram) -> Option<&Program> {
        match which {
            EdgeProgram::Dns => self.dns.as_ref(),
            EdgeProgram::Addresses => self.addresses.as_ref(),
        }
    }
}

#[async_trait::async_trait]
impl Edge for HostEdge {
    async fn resolve(&self, name: &str) -> Option<Vec<IpAddr>> {
        proxy::resolve(name, &self.name_servers).await
    }

    async fn ask_up(&self, address: SocketAddr, name: &str) -> Result<String, String> {
        proxy::ask_up(address, name).await.map_err(|error| error.to_string())
    }

    fn has(&self, program: EdgeProgram) -> bool {
        self.program(program).is_some()
    }

    async fn run(&self, program: EdgeProgram, arguments: Vec<String>) -> Result<(), String> {
        self.program(program).ok_or("it is not set")?.run(arguments).await
    }
}

//! Makes the host's sockets, addresses and rules match the list.

use std::collections::BTreeSet;
use std::sync::Arc;

use longshore_core::Runtime;

use super::Server;
use crate::folder::Saving;
use crate::redirects;
use crate::routes::Routes;
use crate::table::{Bind, DNS_PORT, SIDE_PORT, Table};

impl Server {
    /// Makes sockets, addresses and the saved list match the list. `verifies`: also looks whether
    /// another program has removed rules or addresses.
    pub(super) async fn reconcile(&mut self, verifies: bool) {
        let Some(list) = self.list.clone() else { return };
        let shared = self.shared.clone();
        let table = shared.router.table();
        if verifies {
            let is_wanted =
                table.is_transparent || (list.routes.is_transparent && self.hides_clients.is_some());
            let works = self.replies.keep(is_wanted, true).await.is_ok() && is_wanted;
            if works != table.is_transparent {
                self.set_table(&list.routes).await;
            }
        }
        let mut problems = Vec::from_iter(self.tunnel.update(&list, &shared).await.err());
        problems.extend(shared.mirrors.update(&list.routes.mirrors));
        let forwarded = self.forwarder.works();
        problems.extend(self.forwarder.set(&list.routes.forwarding, verifies).await.err());
        self.has_sockets &= forwarded == self.forwarder.works();
        problems.extend(self.addresses.collision(&table.addresses).await);
        self.certificates.serve(&list.routes.ingress.certificates, &shared.http.tls).await;
        problems.extend(self.certificates.problem.clone());
        let has_names = !table.addresses.is_empty();
        let mut name_problems = Vec::new();
        if has_names {
            name_problems.extend(shared.resolver.set_upstreams(&list.setup.upstreams).err());
        }
        match self.set_sockets(&list.routes, &table, verifies).await {
            Ok(()) => name_problems.extend(has_names.then(|| shared.firewall.review(&table)).flatten()),
            Err(problem) => name_problems.push(problem),
        }
        self.flows.update(&list.routes.udp_ports);
        problems.extend(self.float.set(list.routes.ingress.float, verifies).await.err());
        if self.saving == Saving::AtOnce || (self.saving == Saving::Soon && verifies) {
            problems.extend(self.save(list).await.err());
        }
        let is_new = |it: &&String| !self.problems.contains(it) && !self.name_problems.contains(it);
        for problem in problems.iter().chain(&name_problems).filter(is_new) {
            tracing::warn!("{problem}");
        }
        (self.problems, self.name_problems) = (problems, name_problems);
    }

    /// Updates addresses and listeners after a change or a failure. The error is about names.
    async fn set_sockets(&mut self, routes: &Routes, table: &Table, verifies: bool) -> Result<(), String> {
        let kernel = Arc::clone(&self.kernel);
        let verifies =
            verifies && Runtime::blocking(move || kernel.lock().has_changed()).await.unwrap_or(true);
        if verifies {
            self.addresses.verify().await;
        } else if self.has_sockets {
            return Ok(());
        }
        let mut wanted: BTreeSet<_> = table.addresses.iter().copied().collect();
        // Without its rules, a stable address would lead to the host's own programs.
        if self.forwarder.works() {
            wanted.extend(routes.forwarding.served());
        }
        let mut served = self.addresses.set(&wanted).await;
        let mut binds: BTreeSet<Bind> = table.published().map(|(bind, _)| bind).collect();
        self.listeners.open(&binds, table, &self.shared).await;
        if table.addresses.is_empty() {
            self.redirects.set(BTreeSet::new(), false).await;
            self.dns.retain(None).await;
        } else if served.is_ok() {
            let inner;
            (inner, served) = self.serve_names(routes, table, verifies).await;
            binds.extend(inner);
        } else {
            // The addresses that exist are still served.
            binds.extend(table.inner_listeners().flat_map(|bind| [bind, Bind { port: SIDE_PORT, ..bind }]));
        }
        let lacks_side_port = routes.frees_ports && !self.redirects.has_failed() && self.redirects.is_empty();
        self.has_sockets = served.is_ok() && !self.listeners.lacks_some() && !lacks_side_port;
        self.listeners.retain(&binds).await;
        served
    }

    /// Listens on the service addresses: on the side port if the kernel can lead connections there,
    /// else on the ports themselves. Returns these listeners, and whether DNS is served.
    async fn serve_names(
        &mut self,
        routes: &Routes,
        table: &Table,
        verifies: bool,
    ) -> (BTreeSet<Bind>, Result<(), String>) {
        if routes.frees_ports && !self.redirects.has_failed() {
            let binds = table.inner_listeners().map(|bind| Bind { port: SIDE_PORT, ..bind }).collect();
            self.listeners.open(&binds, table, &self.shared).await;
            if self.listeners.has_all(&binds) && self.dns.open(SIDE_PORT, &self.shared).await.is_ok() {
                self.redirects.set(redirects::wanted(table, &routes.forwarding), verifies).await;
                if !self.redirects.has_failed() {
                    self.dns.retain(Some(SIDE_PORT)).await;
                    return (binds, Ok(()));
                }
            }
        }
        let binds = table.inner_listeners().collect();
        self.listeners.open(&binds, table, &self.shared).await;
        let dns = self.dns.open(DNS_PORT, &self.shared).await;
        self.redirects.set(BTreeSet::new(), false).await;
        self.dns.retain(Some(DNS_PORT)).await;
        (binds, dns)
    }
}

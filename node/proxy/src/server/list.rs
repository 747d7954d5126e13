//! Takes the node's list of routes: makes the table from it, and saves it for the next start.

use std::sync::Arc;

use longshore_core::Runtime;

use super::Server;
use crate::changes::assemble;
use crate::control::{Changes, List};
use crate::folder::{self, Saving};
use crate::routes::Routes;
use crate::sites::Sites;
use crate::table::Table;

impl Server {
    /// `None`: the changes are not those of the present list.
    pub(super) async fn change(
        &mut self,
        Changes { of, mut list, services, keeps_ingress }: Changes,
    ) -> Option<()> {
        if self.list_id != Some(of) {
            return None;
        }
        let last = &self.list.as_ref()?.routes;
        list.routes.services = assemble(&last.services, services)?;
        if keeps_ingress {
            list.routes.ingress.clone_from(&last.ingress);
        }
        self.set_list(list).await;
        Some(())
    }

    pub(super) async fn set_list(&mut self, mut list: List) {
        if list.routes.keeps_forwarding
            && let Some(last) = &self.list
        {
            list.routes.forwarding.clone_from(&last.routes.forwarding);
            list.routes.default_ip = last.routes.default_ip;
        }
        self.list.iter().for_each(|last| list.routes.ingress.prefer(&last.routes.ingress));
        self.list_id = Some(Runtime::random_u64());
        if self.list.as_deref() != Some(&list) {
            // Peers first: the new table wakes connections that ask for them.
            self.tunnel.set_peers(&list);
            match self.list.clone().filter(|last| last.routes.differs_only_in_containers(&list.routes)) {
                Some(last) => {
                    self.use_table(
                        self.shared.router.table().with_containers(&last.routes, &list.routes),
                        &list.routes,
                    )
                    .await;
                    self.has_sockets &= last.routes.forwarding == list.routes.forwarding;
                }
                None => self.set_table(&list.routes).await,
            }
            let can_wait = self.list.as_ref().is_some_and(|last| {
                last.setup == list.setup && last.routes.differs_only_in_other_hosts(&list.routes)
            });
            self.saving = self.saving.max(if can_wait { Saving::Soon } else { Saving::AtOnce });
            self.list = Some(Arc::new(list));
        }
    }

    pub(super) async fn set_table(&mut self, routes: &Routes) {
        let mut table = Table::new(routes);
        table.add_sites(Sites::new(routes, &self.shared.router.table().sites));
        self.use_table(table, routes).await;
        self.has_sockets = false;
    }

    /// The rules for the replies come first, so that no connection hides its client meanwhile.
    async fn use_table(&mut self, mut table: Table, routes: &Routes) {
        let failure = self.replies.keep(table.is_transparent, false).await.err();
        table.is_transparent &= failure.is_none();
        let is_off = || (!routes.is_transparent).then(|| "the setting `proxy.transparent` is off".to_owned());
        self.hides_clients = failure.or_else(is_off);
        self.shared.router.set_table(table);
    }

    /// The error is a sentence for the operator.
    pub(super) async fn save(&mut self, list: Arc<List>) -> Result<(), String> {
        let path = self.folder.clone();
        // Until it is written, this proxy does not end, and no other one starts.
        let held = (self.lock.upgrade(), self.shared.connections.token());
        let save = move || {
            let _held = held;
            // An older list would name containers that are gone.
            folder::save(&path, &list).inspect_err(|_| folder::forget_list(&path))
        };
        let saved = Runtime::blocking(save).await.flatten();
        self.saving = if saved.is_ok() { Saving::Done } else { Saving::AtOnce };
        saved.map_err(|error| format!("the routes cannot be saved in {}: {error}", self.folder.display()))
    }
}

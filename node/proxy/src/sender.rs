//! Gives a proxy its routes. After the first list, only the services that differ are sent.

use std::path::PathBuf;
use std::sync::Arc;

use parking_lot::Mutex;

use crate::changes::pieces;
use crate::control::{Amendment, Changes, List, Request, Setup, call, in_time};
use crate::error::Error;
use crate::routes::{Routes, Status};

/// The node's end of the connection over which its proxy gets routes.
#[derive(Debug)]
pub struct RouteSender {
    folder: PathBuf,
    /// What the proxy has confirmed, with its [`Status::list_id`].
    last: Mutex<Option<(u64, Setup, Arc<Routes>)>>,
}

/// The request that turns the list `of`, which has the routes `last`, into one with `routes`.
fn change(of: u64, setup: &Setup, last: &Routes, routes: &Routes) -> Request {
    let mut list = List { setup: setup.clone(), routes: routes.without_services() };
    let keeps_ingress = last.ingress == routes.ingress;
    if keeps_ingress {
        list.routes.ingress = Default::default();
    }
    let services = pieces(&last.services, &routes.services);
    Request::Change(Box::new(Changes { of, list, services, keeps_ingress }))
}

impl RouteSender {
    /// For the proxy in `folder`.
    pub fn new(folder: PathBuf) -> Self {
        Self { folder, last: Mutex::default() }
    }

    /// Returns the proxy's state. If nothing has changed, it only retries what has failed.
    ///
    /// # Errors
    /// As for [`crate::shut_down`], or if the routes have more than 16 MiB as JSON.
    pub async fn apply(&self, setup: &Setup, routes: &Arc<Routes>) -> Result<Status, Error> {
        let whole = || Request::Apply(Box::new(List { setup: setup.clone(), routes: Routes::clone(routes) }));
        let status = in_time(async {
            match self.amend(setup, routes).await {
                Some(status) => Ok(status),
                None => call(&self.folder, &whole()).await,
            }
        })
        .await?;
        *self.last.lock() = status.list_id.map(|id| (id, setup.clone(), Arc::clone(routes)));
        Ok(status)
    }

    /// `None` also if a proxy of an earlier release has taken over.
    async fn amend(&self, setup: &Setup, routes: &Arc<Routes>) -> Option<Status> {
        let (of, last_setup, last) = self.last.lock().take()?;
        if last_setup == *setup && last == *routes {
            return call(&self.folder, &Request::Amend(Amendment { of, change: None })).await.ok()?;
        }

        call(&self.folder, &change(of, setup, &last, routes)).await.ok()?
    }
}

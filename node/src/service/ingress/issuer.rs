//! The loop in which the control leader decides which names need work.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use longshore_core::{Instant, Runtime};
use longshore_model::ingress::{ISSUANCES_MAX, Ingress, Source, Tls};

use super::INTERVAL;
use super::orders::{Attempt, Chore, Shared};
use crate::containers::projects::RoutedName;
use crate::service::NodeApi;

const AT_ONCE: usize = 4;

/// When a chore may be done again. Pauses that protect an authority are in the log instead.
type Rests = BTreeMap<(Chore, String), Instant>;

/// Most urgent first.
fn chores(ingress: &Ingress, names: &BTreeMap<String, RoutedName>, now_ms: u64) -> BTreeSet<(Chore, String)> {
    let mut all = BTreeSet::new();
    for (name, routed) in names.iter().filter(|(_, it)| it.tls != Tls::Off) {
        let has_one = ingress.issuances.get(name).is_some_and(|it| it.certificate.is_some());
        if ingress.due_ms(name, now_ms).is_some_and(|ms| ms <= now_ms) {
            all.insert((Chore::Issue(routed.tls), name.clone()));
        } else if ingress.issuances.get(name).is_some_and(|it| it.awaits_dns(now_ms)) {
            all.insert((Chore::WatchDns, name.clone()));
        } else if has_one && matches!(ingress.source_for(name, now_ms), Some(Source::Acme(_))) {
            all.insert((Chore::AskForWindow, name.clone()));
        }
    }
    let unused = || ingress.issuances.iter().filter(|(name, _)| !names.contains_key(*name));
    let surplus = unused().min_by_key(|(_, it)| it.stamp).filter(|_| ingress.issuances.len() > ISSUANCES_MAX);
    let spent = unused().filter(|(name, it)| it.is_spent(now_ms) && !ingress.owners.contains_key(*name));
    all.extend(spent.chain(surplus).map(|(name, _)| (Chore::Forget, name.clone())));
    all
}

/// A wildcard and its apex share the name of their TXT record, so they take turns.
fn apex(name: &str) -> String {
    name.trim_start_matches("*.").to_owned()
}

impl NodeApi {
    /// Never returns.
    pub(super) async fn keep_certificates(&self) {
        loop {
            Runtime::sleep(INTERVAL).await;
            self.issue_while_leading().await;
        }
    }

    async fn issue_while_leading(&self) {
        let (shared, projects) = (Shared::default(), &self.work.projects);
        let (mut at_work, mut busy, mut rests) = (FuturesUnordered::new(), BTreeSet::new(), Rests::new());
        while self.leads_ingress() {
            let (names, now_ms) = (projects.hosting().routed_names(), projects.fleet_unix_ms());
            let due = now_ms.map(|now_ms| self.ingress(|it| chores(it, &names, now_ms))).unwrap_or_default();
            rests.retain(|chore, _| due.contains(chore));
            shared.leading_here.lock().retain(|name, _| due.contains(&(Chore::WatchDns, name.clone())));
            // Those that have waited longest come first, so that slow names keep no others waiting.
            let mut due = Vec::from_iter(
                due.into_iter()
                    .map(|it| (rests.get(&it).copied(), it))
                    .filter(|(rest, _)| *rest <= Some(Instant::now())),
            );
            due.sort();
            for (_, (chore, name)) in due {
                if let Some(now_ms) = now_ms.filter(|_| busy.len() < AT_ONCE && busy.insert(apex(&name))) {
                    let attempt = Attempt::new(self, name.clone(), now_ms, &shared);
                    at_work.push(async move { (Box::pin(attempt.run(chore)).await, (chore, name)) });
                }
            }
            match Runtime::timeout(4 * INTERVAL, at_work.next()).await {
                Ok(Some((rest, chore))) => {
                    busy.remove(&apex(&chore.1));
                    rests.insert(chore, Instant::now() + rest.max(Duration::from_secs(1)));
                }
                Ok(None) => Runtime::sleep(4 * INTERVAL).await,
                Err(_) => {}
            }
        }
    }
}

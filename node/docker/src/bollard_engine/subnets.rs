//! Chooses small subnets for the networks of projects. The engine has only 31 large ones.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::ops::RangeInclusive;

use bollard::query_parameters::ListNetworksOptions;
use longshore_core::Runtime;
use longshore_model::container::{NetworkSpec, Subnet};

use super::super::EngineError;
use super::super::classify::Subject;
use super::BollardEngine;
use super::projects::network_request;

/// The engine's own pools 172.18.0.0/16 to 172.31.0.0/16, so that rules for its addresses apply.
const FIRST_BYTE: u8 = 172;
const POOLS: RangeInclusive<u8> = 18..=31;
/// Room for 766 containers and 250 stable addresses. A bridge has 1,023 ports.
const PREFIX: u8 = 22;
/// How the engine refuses a subnet, and how often: a network of its own size covers 64.
const TAKEN: &str = "Pool overlaps";
const TAKEN_MAX: usize = 128;
/// The second has the servers behind systemd-resolved.
const RESOLVER_FILES: [&str; 2] = ["/etc/resolv.conf", "/run/systemd/resolve/resolv.conf"];

/// An address, and the length of its prefix.
type Range = (Ipv4Addr, u8);

fn range(text: &str) -> Option<Range> {
    let (base, prefix) = text.split_once('/')?;
    Some((base.parse().ok()?, prefix.parse().ok()?))
}

fn overlap(a: Range, b: Range) -> bool {
    (a.0.to_bits() ^ b.0.to_bits()).leading_zeros() >= a.1.min(b.1).into()
}

/// Like the engine, it leaves a whole pool alone if anything else is in it: a host often has a route
/// to only a part of its site's network.
fn free_subnet(of_engine: &BTreeSet<Range>, of_host: &BTreeSet<Range>) -> Option<Ipv4Addr> {
    let is_small = |it: &Range| it.1 == PREFIX && of_engine.contains(it);
    let pools = POOLS.filter_map(|second| {
        let pool = (Ipv4Addr::new(FIRST_BYTE, second, 0, 0), 16);
        let taken: Vec<Range> = of_engine.union(of_host).copied().filter(|it| overlap(*it, pool)).collect();
        let thirds = (0..=u8::MAX).step_by(1 << (24 - PREFIX));
        let mut subnets = thirds.map(|third| Ipv4Addr::new(FIRST_BYTE, second, third, 0));
        let free = subnets.find(|base| taken.iter().all(|it| !overlap(*it, (*base, PREFIX))))?;
        taken.iter().all(is_small).then_some((taken.is_empty(), free))
    });
    // A pool that is begun comes first, so that the others stay whole for the engine.
    pools.min().map(|(_, free)| free)
}

/// What the host reaches: its routes, and its name servers. Blocks.
fn ranges_of_host() -> std::io::Result<BTreeSet<Range>> {
    let files = RESOLVER_FILES.map(|path| std::fs::read_to_string(path).unwrap_or_default());
    let servers =
        files.iter().flat_map(|file| file.lines()).filter_map(|line| line.strip_prefix("nameserver"));
    let servers = servers.filter_map(|rest| Some((rest.split_whitespace().next()?.parse().ok()?, 32)));
    Ok(longshore_proxy::host_routes(FIRST_BYTE)?.into_iter().chain(servers).collect())
}

impl BollardEngine {
    /// Creates a network. A subnet that the engine does not list can still be taken: by a network
    /// that is being removed, or that another program creates at that moment.
    pub(super) async fn create_network(
        &self,
        spec: &NetworkSpec,
        labels: [(&str, &str); 3],
    ) -> Result<(), EngineError> {
        let (connection, mut taken) = (self.connect().await?, Vec::new());
        loop {
            let (chosen, mut spec) = (self.small_subnet(spec, &taken).await?, spec.clone());
            let own = chosen.as_ref().and_then(|it| range(&it.subnet)).filter(|_| taken.len() < TAKEN_MAX);
            spec.subnets.extend(chosen);
            let create = connection.docker.create_network(network_request(&spec, labels));
            match (self.request(Subject::of(&spec.name), self.limits.silence, create).await, own) {
                (Err(error), Some(own)) if error.to_string().contains(TAKEN) => taken.push(own),
                (result, _) => return result.map(drop),
            }
        }
    }

    /// `None`: the file, the engine's settings or the engine itself choose one.
    async fn small_subnet(&self, spec: &NetworkSpec, taken: &[Range]) -> Result<Option<Subnet>, EngineError> {
        let is_bridge = spec.driver.as_deref().is_none_or(|driver| driver == "bridge");
        // A bridge with a name may exist already, with addresses of its own.
        let is_named = spec.options.contains_key("com.docker.network.bridge.name");
        if !is_bridge || is_named || spec.subnets.iter().any(|it| !it.subnet.contains(':')) {
            return Ok(None);
        }
        let connection = self.connect().await?;
        let info = self.query(connection.docker.info()).await?.unwrap_or_default();
        if info.default_address_pools.is_some_and(|pools| !pools.is_empty()) {
            return Ok(None);
        }
        // Routes first: those of a network that is removed meanwhile only keep its pool from this choice.
        let Ok(of_host) = Runtime::blocking(ranges_of_host).await.flatten() else { return Ok(None) };
        let networks = self.query(connection.docker.list_networks(None::<ListNetworksOptions>)).await?;
        let configs = networks.into_iter().flatten().filter_map(|it| it.ipam?.config).flatten();
        let of_engine = configs.filter_map(|it| range(&it.subnet?)).chain(taken.iter().copied()).collect();
        Ok(free_subnet(&of_engine, &of_host).map(|base| Subnet {
            subnet: format!("{base}/{PREFIX}"),
            gateway: Some(Ipv4Addr::from_bits(base.to_bits() + 1).to_string()),
            range: None,
        }))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use axum::http::{StatusCode, Uri};
    use parking_lot::Mutex;
    use proptest::prelude::*;

    use super::super::mocked::with_engine;
    use super::*;

    fn free(of_engine: &[&str], of_host: &[&str]) -> Option<String> {
        let ranges = |all: &[&str]| all.iter().filter_map(|it| range(it)).collect();
        free_subnet(&ranges(of_engine), &ranges(of_host)).map(|base| base.to_string())
    }

    #[test]
    fn subnets_fill_pools_that_nothing_else_uses() {
        assert_eq!(free(&["172.17.0.0/16"], &["172.17.0.0/16"]).unwrap(), "172.18.0.0");
        assert_eq!(free(&["172.18.0.0/16"], &["172.19.200.0/22", "172.20.0.2/32"]).unwrap(), "172.21.0.0");
        assert_eq!(free(&["172.20.0.0/22", "172.20.8.0/22"], &["172.20.0.0/22"]).unwrap(), "172.20.4.0");
        assert_eq!(free(&[], &["172.16.0.0/12"]), None);
        let mut all = BTreeSet::new();
        while let Some(base) = free_subnet(&all, &all) {
            assert!(all.insert((base, PREFIX)));
        }
        assert_eq!(all.len(), 896);
    }

    proptest! {
        #[test]
        fn a_subnet_overlaps_nothing(
            taken in prop::collection::vec((16..32_u8, any::<u8>(), prop_oneof![Just(PREFIX), 14..40_u8], any::<bool>()), 0..20),
        ) {
            let of = |is_engine| -> BTreeSet<Range> {
                let own = taken.iter().filter(|it| it.3 == is_engine);
                own.map(|&(second, third, prefix, _)| (Ipv4Addr::new(FIRST_BYTE, second, third, 0), prefix)).collect()
            };
            if let Some(base) = free_subnet(&of(true), &of(false)) {
                prop_assert!(of(true).union(&of(false)).all(|it| !overlap(*it, (base, PREFIX))));
            }
        }
    }

    #[tokio::test]
    async fn subnet_that_is_taken_but_not_listed_is_passed_over() {
        let asked = Arc::new(Mutex::new(BTreeSet::new()));
        let seen = Arc::clone(&asked);
        let answer = move |uri: Uri, body: String| {
            let mut seen = seen.lock();
            seen.extend(body.split('"').find_map(range));
            let (status, text) = match uri.path().rsplit('/').next() {
                Some("create") if seen.len() < 2 => (StatusCode::FORBIDDEN, r#"{"message":"Pool overlaps"}"#),
                Some("create") => (StatusCode::CREATED, r#"{"Id":"a","Warning":""}"#),
                Some("networks") => (StatusCode::OK, "[]"),
                _ => (StatusCode::OK, "{}"),
            };
            std::future::ready((status, [("Api-Version", "1.47")], text))
        };
        let spec = NetworkSpec { name: "net".into(), ..NetworkSpec::default() };
        with_engine(axum::Router::new().fallback(answer), async |socket| {
            BollardEngine::new(socket).create_network(&spec, [("a", "b"); 3]).await.unwrap();
        })
        .await;
        assert_eq!(asked.lock().len(), 2);
    }
}

//! What projects need of the real engine: networks, volumes, and details of containers.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use bollard::models::{
    ContainerInspectResponse, EndpointIpamConfig, EndpointSettings, HealthConfig, HealthStatusEnum, Ipam,
    IpamConfig, NetworkConnectRequest, NetworkCreateRequest, NetworkDisconnectRequest, NetworkInspect,
    PortBinding, PortMap, VolumeCreateRequest,
};
use bollard::query_parameters::{
    InspectNetworkOptions, ListNetworksOptionsBuilder, RenameContainerOptionsBuilder,
};
use longshore_core::Runtime;
use longshore_model::codec;
use longshore_model::container::{Attachment, NetworkSpec, PROJECT_LABEL, VolumeSpec};
use longshore_model::projects::Health;

use super::super::classify::Subject;
use super::super::{ContainerDetails, ContainerState, EngineError, HealthCheck};
use super::containers::checked;
use super::routing::{NO_ADDRESS_OPTION, Routing};
use super::time::unix_time;
use super::{BollardEngine, convert};

/// Labels of a project's network: the data folder of the node that has created it, and
/// a hash of its settings.
const OWNER_LABEL: &str = "dev.longshore.owner";

const SETTINGS_LABEL: &str = "dev.longshore.settings";
/// Docker's defaults for the interval and the timeout of a health check, and for its retries.
const HEALTH_DEFAULT: Duration = Duration::from_secs(30);
const RETRIES_DEFAULT: u32 = 3;
/// The engine gives out the lowest free address, so it reaches the last quarter of a subnet only
/// with 190 containers or more, if that has this prefix at most.
const SPARE_PREFIX_MAX: u32 = 24;
const SPARE_MAX: usize = 4_096;
/// The broadcast address, and those below it that people like to choose.
const SPARE_SKIPPED: usize = 6;
/// What Engine 20.10, and what Engine 28 says without a free subnet.
const NO_POOL: [&str; 2] = ["non-overlapping IPv4 address pool", "address pools have been fully subnetted"];
const INTERFACE_OPTION: &str = "com.docker.network.endpoint.ifname";

fn missing(what: &str, name: &str) -> EngineError {
    let reason = format!(
        "the external {what} {name} does not exist on this host; create it with `docker {what} create {name}`"
    );
    EngineError::Host { reason }
}

fn span(ns: Option<i64>) -> Option<Duration> {
    ns.and_then(|ns| u64::try_from(ns).ok()).filter(|ns| *ns > 0).map(Duration::from_nanos)
}

fn count(number: Option<i64>) -> Option<u32> {
    number.and_then(|count| u32::try_from(count).ok()).filter(|count| *count > 0)
}

fn health_limit(check: &HealthConfig) -> Duration {
    let one = [check.interval, check.timeout].map(|ns| span(ns).unwrap_or(HEALTH_DEFAULT));
    let all = one[0].saturating_add(one[1]).saturating_mul(count(check.retries).unwrap_or(RETRIES_DEFAULT));
    span(check.start_period).unwrap_or_default().saturating_add(all)
}

/// Checks that time out take longer than this says.
fn unhealthy_for(check: &HealthConfig, failures: u32) -> Duration {
    let further = failures.saturating_sub(count(check.retries).unwrap_or(RETRIES_DEFAULT));
    span(check.interval).unwrap_or(HEALTH_DEFAULT).saturating_mul(further)
}

fn health_check(config: &bollard::models::ContainerConfig) -> Option<HealthCheck> {
    let check = config.healthcheck.as_ref()?;
    let shell = match check.test.as_ref()?.first()?.as_str() {
        "CMD" => Vec::new(),
        "CMD-SHELL" => config.shell.clone().unwrap_or_else(|| vec!["/bin/sh".to_owned(), "-c".to_owned()]),
        _ => return None,
    };
    let [interval, timeout] = [check.interval, check.timeout].map(|ns| span(ns).unwrap_or(HEALTH_DEFAULT));
    let command = shell.into_iter().chain(check.test.iter().flatten().skip(1).cloned()).collect();
    Some(HealthCheck {
        command,
        interval,
        timeout,
        start_period: span(check.start_period).unwrap_or_default(),
    })
}

fn joined(config: &bollard::models::HostConfig) -> Vec<String> {
    let modes = [&config.network_mode, &config.pid_mode, &config.ipc_mode].into_iter().flatten();
    modes.filter_map(|mode| mode.strip_prefix("container:")).map(str::to_owned).collect()
}

fn udp_ports(ports: &PortMap) -> Vec<u16> {
    let bindings = ports.iter().filter(|(port, _)| port.ends_with("/udp")).flat_map(|(_, it)| it).flatten();
    bindings.filter_map(|it| it.host_port.as_ref()?.parse().ok()).collect()
}

fn loopback_ports(ports: PortMap) -> BTreeMap<u16, u16> {
    let one = |(port, bindings): (String, Option<Vec<PortBinding>>)| {
        let on_loopback = bindings?.into_iter().find(|it| it.host_ip.as_deref() == Some("127.0.0.1"))?;
        Some((port.strip_suffix("/tcp")?.parse().ok()?, on_loopback.host_port?.parse().ok()?))
    };
    ports.into_iter().filter_map(one).collect()
}

fn bridge(endpoint: &EndpointSettings) -> Option<(IpAddr, String)> {
    let (ip, bits) = (endpoint.ip_address.as_ref()?.parse::<Ipv4Addr>().ok()?, endpoint.ip_prefix_len?);
    let first = Ipv4Addr::from_bits(
        ip.to_bits() & u32::MAX.checked_shl(32_u32.checked_sub(u32::try_from(bits).ok()?)?)?,
    );
    Some((endpoint.gateway.as_ref()?.parse().ok()?, format!("{first}/{bits}")))
}

/// `now`: on the host's clock, since 1970.
fn details_of(found: ContainerInspectResponse, now: Duration) -> ContainerDetails {
    let (state, config) = (found.state.unwrap_or_default(), found.config.unwrap_or_default());
    let present = convert::state(&state);
    let is_running = matches!(present, ContainerState::Running | ContainerState::Paused);
    let last_start = state.started_at.as_deref().and_then(unix_time).filter(|at| !at.is_zero());
    let started = last_start.filter(|_| is_running);
    let (health_check, joined) = (health_check(&config), found.host_config.as_ref().map(joined));
    let settings = found.network_settings.unwrap_or_default();
    let mut networks: Vec<_> = settings.networks.into_iter().flatten().collect();
    // The host can reach a network with a gateway. It cannot reach a macvlan or an internal one.
    networks.sort_by_key(|(name, endpoint)| (bridge(endpoint).is_none(), name.clone()));
    let health = state.health.unwrap_or_default();
    let failed = health.log.unwrap_or_default().pop().filter(|last| last.exit_code != Some(0));
    let exposed = config.exposed_ports.into_iter().flatten();
    let mut exposed: Vec<u16> = exposed.filter_map(|port| port.strip_suffix("/tcp")?.parse().ok()).collect();
    exposed.sort_unstable();
    let failing = config.healthcheck.as_ref().zip(count(health.failing_streak)).filter(|_| is_running);
    let name_servers = found.host_config.and_then(|it| it.dns).into_iter().flatten();
    let endpoint = |(network, it): &(String, EndpointSettings)| {
        let names = it.aliases.iter().flatten().chain(&config.hostname).map(|name| name.to_lowercase());
        Some((network.clone(), (it.ip_address.as_ref()?.parse().ok()?, names.collect())))
    };
    ContainerDetails {
        state: present,
        pid: state.pid.and_then(|it| it.try_into().ok()).filter(|_| is_running),
        log_file: found.log_path.filter(|path| !path.is_empty()),
        endpoints: networks.iter().filter_map(endpoint).collect(),
        unhealthy_ms: failing.map(|(check, failures)| unhealthy_for(check, failures).as_millis() as u64),
        udp_ports: settings.ports.as_ref().map(udp_ports).unwrap_or_default(),
        loopback_ports: settings.ports.map(loopback_ports).unwrap_or_default(),
        name_servers: name_servers.filter_map(|server| server.parse().ok()).collect(),
        address: networks.iter().find_map(|(_, endpoint)| endpoint.ip_address.as_ref()?.parse().ok()),
        bridges: networks.iter().filter_map(|(_, endpoint)| bridge(endpoint)).collect(),
        way_back: None,
        default_ip: None,
        started_unix_ms: started.map(|at| at.as_millis() as u64),
        last_start_unix_ms: last_start.map(|at| at.as_millis() as u64),
        joined: joined.unwrap_or_default(),
        health_check,
        running_ms: started.map(|at| now.saturating_sub(at).as_millis() as u64),
        has_exited: state.finished_at.as_deref().and_then(unix_time).is_some_and(|at| !at.is_zero()),
        health: match health.status {
            Some(HealthStatusEnum::STARTING) => Health::Starting,
            Some(HealthStatusEnum::HEALTHY) => Health::Healthy,
            // The engine calls a container unhealthy when it exits.
            Some(HealthStatusEnum::UNHEALTHY) if is_running => Health::Unhealthy,
            Some(HealthStatusEnum::UNHEALTHY) => Health::Starting,
            _ => Health::Unchecked,
        },
        health_limit_ms: config.healthcheck.map_or(0, |check| health_limit(&check).as_millis() as u64),
        health_output: failed.and_then(|last| last.output).unwrap_or_default().trim().to_owned(),
        exposed,
    }
}

/// Whether a network that Compose has created differs from the file. The engine fills in the rest.
fn lacks_settings(found: &NetworkInspect, spec: &NetworkSpec) -> bool {
    let ranges = || found.ipam.iter().flat_map(|it| it.config.iter().flatten());
    let has_subnets =
        spec.subnets.iter().all(|it| ranges().any(|range| range.subnet.as_ref() == Some(&it.subnet)));
    let label = |name: &str| found.labels.as_ref().and_then(|all| all.get(name));
    let has_labels =
        spec.without_compose_labels().labels.iter().all(|(name, value)| label(name) == Some(value));
    !has_subnets || !has_labels || found.internal.unwrap_or(false) != spec.is_internal
}

/// The first and the last address of a subnet of IPv4.
fn bounds(subnet: &str) -> Option<(u32, u32)> {
    let (base, prefix) = subnet.split_once('/')?;
    let (base, rest) =
        (base.parse::<Ipv4Addr>().ok()?.to_bits(), u32::MAX.checked_shr(prefix.parse().ok()?)?);
    Some((base & !rest, base | rest))
}

/// The gateway of a bridge, and the addresses that nothing on it has or is about to get.
fn spare_addresses(network: NetworkInspect) -> Option<(Ipv4Addr, Vec<Ipv4Addr>)> {
    // Such a bridge is made to lead to other machines, which have addresses of their own.
    let is_open = network.options.is_some_and(|it| it.contains_key(NO_ADDRESS_OPTION));
    if network.driver? != "bridge" || is_open {
        return None;
    }
    let with_bounds = |it: IpamConfig| Some((bounds(it.subnet.as_ref()?)?, it));
    let ((first, last), config) = network.ipam?.config?.into_iter().find_map(with_bounds)?;
    let gateway =
        config.gateway.and_then(|it| it.parse().ok()).unwrap_or(Ipv4Addr::from_bits(first.checked_add(1)?));
    let containers = network.containers.into_iter().flatten().filter_map(|(_, it)| it.ipv4_address);
    let used = containers.chain(config.auxiliary_addresses.into_iter().flatten().map(|(_, address)| address));
    let used: Vec<Ipv4Addr> =
        used.filter_map(|it| it.split('/').next()?.parse().ok()).chain([gateway]).collect();
    let dynamic = config.ip_range.as_deref().and_then(bounds).filter(|range| *range != (first, last));
    let is_spare = |bits: &u32| {
        dynamic.is_none_or(|(from, to)| !(from..=to).contains(bits))
            && !used.contains(&Ipv4Addr::from_bits(*bits))
    };
    let quarter = (last - (last - first) / 4..=last).rev().take(SPARE_MAX).skip(SPARE_SKIPPED);
    let is_large = last - first >= u32::MAX >> SPARE_PREFIX_MAX;
    is_large.then(|| (gateway, quarter.filter(is_spare).map(Ipv4Addr::from_bits).collect()))
}

pub(super) fn network_request(spec: &NetworkSpec, own_labels: [(&str, &str); 3]) -> NetworkCreateRequest {
    let ranges = spec.subnets.iter().cloned().map(|it| IpamConfig {
        subnet: Some(it.subnet),
        gateway: it.gateway,
        ip_range: it.range,
        ..Default::default()
    });
    let own_labels = own_labels.map(|(name, value)| (name.to_owned(), value.to_owned()));
    NetworkCreateRequest {
        name: spec.name.clone(),
        driver: spec.driver.clone(),
        internal: Some(spec.is_internal),
        enable_ipv6: spec.has_ipv6.then_some(true),
        ipam: (!spec.subnets.is_empty())
            .then(|| Ipam { config: Some(ranges.collect()), ..Default::default() }),
        options: Some(spec.options.clone().into_iter().collect()),
        labels: Some(spec.labels.clone().into_iter().chain(own_labels).collect()),
        ..Default::default()
    }
}

impl BollardEngine {
    /// Engine 20.10 allows two networks with one name, so calls must not overlap. A network that
    /// another program or project has created is used as it is.
    pub async fn ensure_network(
        &self,
        owner: &str,
        project: &str,
        spec: &NetworkSpec,
    ) -> Result<(), EngineError> {
        let (connection, name) = (self.connect().await?, checked(&spec.name)?);
        let settings = blake3::hash(&codec::encode(&spec.without_compose_labels()).unwrap_or_default())
            .to_hex()[..16]
            .to_owned();
        match self.query(connection.docker.inspect_network(name, None::<InspectNetworkOptions>)).await? {
            None if spec.is_external => return Err(missing("network", name)),
            None => {}
            Some(found) => {
                let label = |name: &str| {
                    found.labels.as_ref().and_then(|labels| labels.get(name)).map(String::as_str)
                };
                let is_outdated = match label(PROJECT_LABEL) {
                    Some(owner) => owner == project && label(SETTINGS_LABEL) != Some(&settings),
                    None => {
                        label("com.docker.compose.project") == Some(project) && lacks_settings(&found, spec)
                    }
                };
                if spec.is_external || !is_outdated {
                    return Ok(());
                }
                self.remove_network(name).await.map_err(|_| EngineError::Host {
                    reason: format!("the settings of network {name} cannot change while it is in use; give it another name"),
                })?;
            }
        }
        let labels = [(OWNER_LABEL, owner), (PROJECT_LABEL, project), (SETTINGS_LABEL, &settings)];
        self.create_network(spec, labels).await.map_err(|error| {
            if !NO_POOL.iter().any(|words| error.to_string().contains(words)) {
                return error;
            }
            let reason = format!(
                "the engine has no subnet left for the network {name}; free some with `docker network prune`, \
                 or add `default-address-pools` to its daemon.json"
            );
            EngineError::Host { reason }
        })
    }

    /// The gateway of a network, and addresses for names. `None`: it is no bridge, or too small.
    pub async fn spare_addresses(
        &self,
        name: &str,
    ) -> Result<Option<(Ipv4Addr, Vec<Ipv4Addr>)>, EngineError> {
        let connection = self.connect().await?;
        let inspect = connection.docker.inspect_network(checked(name)?, None::<InspectNetworkOptions>);
        Ok(self.query(inspect).await?.and_then(spare_addresses))
    }

    /// The project, of a fleet or of Compose, for which a network was created.
    pub async fn project_of_network(&self, name: &str) -> Result<Option<String>, EngineError> {
        let connection = self.connect().await?;
        let inspect = connection.docker.inspect_network(checked(name)?, None::<InspectNetworkOptions>);
        let mut labels = self.query(inspect).await?.and_then(|network| network.labels).unwrap_or_default();
        Ok(labels.remove(PROJECT_LABEL).or_else(|| labels.remove("com.docker.compose.project")))
    }

    /// Fails while a container in it runs.
    pub async fn remove_network(&self, name: &str) -> Result<(), EngineError> {
        let connection = self.connect().await?;
        self.request(Subject::of(name), self.limits.silence, connection.docker.remove_network(checked(name)?))
            .await
    }

    /// The networks that `owner` has created, each with its project.
    pub async fn networks_of(&self, owner: &str) -> Result<Vec<(String, String)>, EngineError> {
        let connection = self.connect().await?;
        let filters = [("label", vec![format!("{OWNER_LABEL}={owner}")])].into_iter().collect();
        let options = ListNetworksOptionsBuilder::new().filters(&filters).build();
        let listed = self.query(connection.docker.list_networks(Some(options))).await?.unwrap_or_default();
        Ok(listed.into_iter().filter_map(|it| Some((it.name?, it.labels?.remove(PROJECT_LABEL)?))).collect())
    }

    pub async fn ensure_volume(&self, spec: &VolumeSpec) -> Result<(), EngineError> {
        match self.one_volume(&spec.name).await? {
            Some(_) => return Ok(()),
            None if spec.is_external => return Err(missing("volume", &spec.name)),
            None => {}
        }
        let request = VolumeCreateRequest {
            name: Some(spec.name.clone()),
            driver: spec.driver.clone(),
            driver_opts: Some(spec.options.clone().into_iter().collect()),
            labels: Some(spec.labels.clone().into_iter().collect()),
            ..Default::default()
        };
        let connection = self.connect().await?;
        self.request(Subject::of(&spec.name), self.limits.silence, connection.docker.create_volume(request))
            .await
            .map(drop)
    }

    pub async fn volume_settings(&self, name: &str) -> Result<Option<VolumeSpec>, EngineError> {
        let found = self.query(self.connect().await?.docker.inspect_volume(checked(name)?)).await?;
        Ok(found.map(|it| VolumeSpec {
            name: it.name,
            is_external: false,
            driver: Some(it.driver),
            options: it.options.into_iter().collect(),
            labels: it.labels.into_iter().collect(),
        }))
    }

    pub async fn connect_container(&self, container: &str, to: &Attachment) -> Result<(), EngineError> {
        let addresses = EndpointIpamConfig {
            ipv4_address: to.ipv4.map(|ip| ip.to_string()),
            ipv6_address: to.ipv6.map(|ip| ip.to_string()),
            ..Default::default()
        };
        // Links apply on all networks, and the container was created with those of its first one.
        let connection = self.connect().await?;
        let found = self.find(&connection, container).await?.and_then(|it| it.network_settings?.networks);
        let present =
            found.as_ref().and_then(|all| all.get(&to.network.name)).map(|it| it.ipam_config.clone());
        // The engine ignores a second connection to a network.
        if present.is_some() {
            let request = NetworkDisconnectRequest { container: container.to_owned(), force: None };
            let disconnect = connection.docker.disconnect_network(checked(&to.network.name)?, request);
            self.request(Subject::of(container), self.limits.silence, disconnect).await?;
        }
        let interface = to.interface.0.clone().map(|name| [(INTERFACE_OPTION.to_owned(), name)].into());
        let settings = EndpointSettings {
            links: found
                .into_iter()
                .flatten()
                .find_map(|(_, it)| it.links)
                .filter(|_| !to.aliases.is_empty()),
            aliases: Some(to.aliases.clone()),
            ipam_config: present.flatten().or(to.ipv4.or(to.ipv6).map(|_| addresses)),
            driver_opts: interface,
            mac_address: to.mac.clone(),
            ..Default::default()
        };
        let request =
            NetworkConnectRequest { container: container.to_owned(), endpoint_config: Some(settings) };
        let connect = connection.docker.connect_network(checked(&to.network.name)?, request);
        self.request(Subject::of(container), self.limits.silence, connect).await
    }

    pub async fn rename_container(&self, container: &str, name: &str) -> Result<(), EngineError> {
        let connection = self.connect().await?;
        let rename = connection
            .docker
            .rename_container(checked(container)?, RenameContainerOptionsBuilder::new().name(name).build());
        self.request(Subject::of(name), self.limits.silence, rename).await
    }

    /// The API has no such field. But an engine creates its default network anew at each start,
    /// after it has ended the containers of its predecessor, unless those keep running.
    pub async fn started_unix_ms(&self) -> Result<Option<u64>, EngineError> {
        let connection = self.connect().await?;
        let found =
            self.query(connection.docker.inspect_network("bridge", None::<InspectNetworkOptions>)).await?;
        Ok(found.and_then(|it| unix_time(it.created.as_deref()?)).map(|at| at.as_millis() as u64))
    }

    pub async fn is_rootless(&self) -> Result<bool, EngineError> {
        let info = self.query(self.connect().await?.docker.info()).await?.unwrap_or_default();
        Ok(info.security_options.iter().flatten().any(|option| option == "name=rootless"))
    }

    pub async fn container_details(&self, container: &str) -> Result<Option<ContainerDetails>, EngineError> {
        let Some(found) = self.find(&self.connect().await?, container).await? else { return Ok(None) };
        let endpoints = found.network_settings.as_ref().and_then(|it| it.networks.clone());
        let details = details_of(found, Duration::from_millis(Runtime::unix_time_ms()));
        let Routing { address, way_back, default_ip } =
            self.routing(endpoints.into_iter().flatten().collect()).await?;
        Ok(Some(ContainerDetails { address: address.or(details.address), way_back, default_ip, ..details }))
    }

    /// `docker info` lacks the default `log-opts`. The engine merges them into each new container.
    pub async fn has_endless_log(&self, container: &str) -> Result<bool, EngineError> {
        let found = self.find(&self.connect().await?, container).await?;
        let log = found.and_then(|it| it.host_config?.log_config).unwrap_or_default();
        Ok(log.typ.as_deref() == Some("json-file")
            && log.config.is_none_or(|options| !options.contains_key("max-size")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn details_come_from_a_reply_of_engine_20_10() {
        let found = serde_json::from_str(include_str!("engine_20_10_service.json")).unwrap();
        let details = details_of(found, unix_time("2026-12-26T16:11:32.326547326Z").unwrap());
        assert_eq!(
            (details.health, details.health_limit_ms, details.has_exited),
            (Health::Healthy, 180_000, false)
        );
        assert_eq!((details.address, &details.exposed[..]), (Some([172, 18, 0, 3].into()), &[][..]));
        assert_eq!(details.running_ms, Some(32_000));
        assert_eq!(details.bridges, [([172, 18, 0, 1].into(), "172.18.0.0/16".to_owned())]);
    }

    #[test]
    fn loopback_ports_come_from_a_reply_of_a_rootless_engine() {
        let reply =
            r#"{"NetworkSettings": {"Ports": {"80/tcp": [{"HostIp": "127.0.0.1", "HostPort": "32768"}]}}}"#;
        let details = details_of(serde_json::from_str(reply).unwrap(), Duration::ZERO);
        assert_eq!(details.loopback_ports, [(80, 32_768)].into());
    }

    #[test]
    fn spare_addresses_are_in_the_last_quarter_and_unused() {
        let spare = |driver: &str, config: &str| {
            let reply = format!(
                r#"{{"Driver": "{driver}", "IPAM": {{"Config": [{{"Subnet": "fd00::/64"}}, {{{config}}}]}},
                    "Containers": {{"a": {{"IPv4Address": "10.0.0.249/24"}}}}}}"#
            );
            let (gateway, all) = spare_addresses(serde_json::from_str(&reply).unwrap())?;
            Some([gateway, *all.first()?, *all.last()?].map(|it| it.octets()[3]))
        };
        assert_eq!(spare("bridge", r#""Subnet": "10.0.0.0/24""#), Some([1, 248, 192]));
        assert_eq!(
            spare("bridge", r#""Subnet": "10.0.0.0/24", "Gateway": "10.0.0.248""#),
            Some([248, 247, 192])
        );
        assert_eq!(
            spare("bridge", r#""Subnet": "10.0.0.0/24", "IPRange": "10.0.0.224/27""#),
            Some([1, 223, 192])
        );
        assert_eq!(spare("macvlan", r#""Subnet": "10.0.0.0/24""#), None);
        for subnet in ["10.0.0.0/25", "10.0.0.0/32", "10.0.0.0/99", "10.0.0.0", ""] {
            assert_eq!(spare("bridge", &format!(r#""Subnet": "{subnet}""#)), None, "{subnet}");
        }
    }

    #[test]
    fn container_is_unhealthy_from_its_last_allowed_failure() {
        let check = HealthConfig { interval: Some(2_000_000_000), ..HealthConfig::default() };
        assert_eq!([1, 3, 8].map(|failures| unhealthy_for(&check, failures).as_secs()), [0, 0, 10]);
    }
}

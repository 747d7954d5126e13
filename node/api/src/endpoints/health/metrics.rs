//! Routes for Prometheus.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use serde::Deserialize;

use crate::endpoints::prelude::*;

/// Prometheus says how long it waits, in seconds.
const TIMEOUT_HEADER: &str = "x-prometheus-scrape-timeout-seconds";
/// The default of Prometheus.
const TIMEOUT_S: f64 = 10.0;
/// The reply must reach Prometheus before it gives up.
const MARGIN_S: f64 = 0.5;
/// Longest time that a client can ask for.
const TIMEOUT_MAX_S: f64 = 60.0;

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct SetQuery {
    set: Option<String>,
}

pub(super) async fn own_metrics(
    api: FleetAccess,
    QueryString(query): QueryString<SetQuery>,
    headers: HeaderMap,
) -> Result<Response, Rejection> {
    metrics_of(&api, None, query, &headers).await
}

pub(super) async fn node_metrics(
    api: FleetAccess,
    PathSegment(node): PathSegment,
    QueryString(query): QueryString<SetQuery>,
    headers: HeaderMap,
) -> Result<Response, Rejection> {
    metrics_of(&api, Some(node), query, &headers).await
}

async fn metrics_of(
    api: &FleetAccess,
    node: Option<String>,
    query: SetQuery,
    headers: &HeaderMap,
) -> Result<Response, Rejection> {
    let only_core = match query.set.as_deref() {
        None | Some("all") => false,
        Some("core") => true,
        Some(other) => return Err(Rejection::invalid(format!("{other:?} is neither core nor all"))),
    };
    let accepts = headers.get(header::ACCEPT).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let (format, content_type) = match accepts.contains("application/openmetrics-text") {
        true => (MetricsFormat::OpenMetrics, "application/openmetrics-text; version=1.0.0; charset=utf-8"),
        false => (MetricsFormat::Text, "text/plain; version=0.0.4; charset=utf-8"),
    };
    let text = api.service.metrics(node, MetricsQuery { format, only_core }, timeout(headers)).await;
    match text {
        Ok(text) => Ok(([(header::CONTENT_TYPE, content_type)], text).into_response()),
        // Prometheus then shows the node as down.
        Err(error) if error.code == ErrorCode::Busy => {
            Err(Rejection::new(StatusCode::GATEWAY_TIMEOUT, error))
        }
        Err(error) => Err(error.into()),
    }
}

fn timeout(headers: &HeaderMap) -> Duration {
    let asked = headers.get(TIMEOUT_HEADER).and_then(|value| value.to_str().ok()?.parse::<f64>().ok());
    let asked = asked.filter(|asked| asked.is_finite()).unwrap_or(TIMEOUT_S);
    Duration::from_secs_f64((asked - MARGIN_S).clamp(MARGIN_S, TIMEOUT_MAX_S))
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct TargetQuery {
    of: Option<String>,
}

pub(super) async fn scrape_targets(
    api: FleetAccess,
    QueryString(query): QueryString<TargetQuery>,
    headers: HeaderMap,
) -> Result<Json<Vec<ScrapeTarget>>, ApiError> {
    let nodes = api.service.list_nodes().await?.nodes;
    match query.of.as_deref() {
        None | Some("nodes") => {
            let host = headers.get(header::HOST).and_then(|value| value.to_str().ok()).unwrap_or_default();
            let members = nodes.into_iter().filter(|node| node.state != NodeState::Left);
            Ok(Json(members.map(|node| node_target(host, node)).collect()))
        }
        Some("containers") => {
            let list = api.service.list_containers(EngineQuery { on: None }).await?;
            // After an error, Prometheus keeps its old list. A dead node must not freeze the list.
            let is_alive =
                |name: &str| nodes.iter().any(|node| node.name == name && node.state == NodeState::Alive);
            if let Some(missing) = list.missing.iter().find(|missing| is_alive(&missing.node)) {
                let message = format!("the containers of {} are unknown: {}", missing.node, missing.why);
                return Err(ApiError::new(ErrorCode::Busy, message));
            }
            let target = |container| container_target(&nodes, container);
            Ok(Json(list.containers.into_iter().filter_map(target).collect()))
        }
        Some(other) => {
            Err(ApiError::new(ErrorCode::Invalid, format!("{other:?} is neither nodes nor containers")))
        }
    }
}

fn node_target(host: &str, node: NodeView) -> ScrapeTarget {
    ScrapeTarget {
        targets: vec![host.to_owned()],
        labels: BTreeMap::from([
            ("__metrics_path__".to_owned(), format!("/v1/nodes/{}/metrics", node.name)),
            ("instance".to_owned(), node.name),
            ("zone".to_owned(), node.zone.unwrap_or_default()),
        ]),
    }
}

/// `None`: the container has no such label, does not run, or does not publish the port to others.
fn container_target(nodes: &[NodeView], container: ContainerView) -> Option<ScrapeTarget> {
    let port = container.metrics_port.filter(|_| container.state == ContainerStateView::Running)?;
    let node = nodes.iter().find(|node| node.name == container.node)?;
    let own: SocketAddr = node.address.parse().ok()?;
    let of_port = format!("->{port}/tcp");
    let address = container.ports.iter().find_map(|published| {
        let at: SocketAddr = published.strip_suffix(&of_port)?.parse().ok()?;
        let ip = if at.ip().is_unspecified() { own.ip() } else { at.ip() };
        (own.ip().is_loopback() || !ip.is_loopback()).then(|| SocketAddr::new(ip, at.port()))
    })?;
    let run = container.run.map(|run| ("run".to_owned(), run));
    let names = [("container".to_owned(), container.name), ("node".to_owned(), container.node)];
    Some(ScrapeTarget { targets: vec![address.to_string()], labels: names.into_iter().chain(run).collect() })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fake;

    #[test]
    fn published_ports_of_running_containers_are_targets() {
        let nodes = [NodeView { address: "10.0.0.1:7400".into(), ..fake::node(1, "alpha") }];
        let target = |ports: &[&str], port| {
            let ports = ports.iter().map(|port| (*port).to_owned()).collect();
            let container = ContainerView { ports, metrics_port: port, ..fake::container("alpha", "web") };
            container_target(&nodes, container).map(|target| target.targets[0].clone())
        };
        let published = ["0.0.0.0:8080->80/tcp", "127.0.0.1:9101->9100/tcp", "[::]:8081->81/tcp"];
        assert_eq!(target(&published, Some(80)).as_deref(), Some("10.0.0.1:8080"));
        assert_eq!(target(&published, Some(81)).as_deref(), Some("10.0.0.1:8081"));
        assert_eq!(target(&["192.0.2.7:80->80/tcp"], Some(80)).as_deref(), Some("192.0.2.7:80"));
        for port in [Some(9100), Some(8080), None] {
            assert_eq!(target(&published, port), None, "{port:?}: not published to other hosts");
        }
    }

    #[test]
    fn reply_comes_before_prometheus_gives_up() {
        let asked = |text: &'static str| {
            timeout(&HeaderMap::from_iter([(TIMEOUT_HEADER.parse().unwrap(), text.parse().unwrap())]))
        };
        assert_eq!(timeout(&HeaderMap::new()), Duration::from_millis(9_500));
        assert_eq!(asked("15.000000"), Duration::from_millis(14_500));
        assert_eq!(asked("0.1"), Duration::from_millis(500));
        for odd in ["NaN", "inf", "-1e99", "1e99", "", "x"] {
            assert!(asked(odd) <= Duration::from_secs(60), "{odd}");
        }
    }
}

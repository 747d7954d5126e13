//! Tests of new networks.

use serde_json::{Value, json};

use super::super::body::{Body, BodyType};
use super::super::confine;
use super::*;

fn create(change: &Value) -> Result<Vec<String>, Refusal> {
    let mut body = json!({ "Name": "app", "Driver": "bridge" });
    body.as_object_mut().unwrap().extend(change.as_object().unwrap().clone());
    let body = Body::decode(BodyType::Network, body.to_string().as_bytes()).unwrap();
    assert!(confine::check(&body, None).is_ok(), "callers with the permission host may create {change}");
    confine::check(&body, Some(&|_, _| false)).map(|found| found.subnets.into_iter().collect())
}

fn subnet(subnet: &str) -> Value {
    json!({ "IPAM": { "Driver": "default", "Config": [{ "Subnet": subnet }] } })
}

#[test]
fn networks_of_the_host_need_the_permission_host() {
    for change in [
        json!({ "Driver": "macvlan", "Options": { "parent": "eth0" } }),
        json!({ "Options": { "com.docker.network.bridge.name": "br0" } }),
        json!({ "ConfigFrom": { "Network": "lan" } }),
        json!({ "ConfigOnly": true }),
        json!({ "Ingress": true }),
        json!({ "Scope": "swarm" }),
        json!({ "IPAM": { "Driver": "dhcp" } }),
        subnet("8.8.8.0/24"),
        subnet("10.0.0.0/7"),
        subnet("0.0.0.0/0"),
        subnet("172.32.0.0/16"),
        subnet("2001:db8::/64"),
        subnet("10.0.0.0"),
    ] {
        assert_eq!(create(&change).expect_err(&change.to_string()).status(), 403, "{change}");
    }
}

#[test]
fn subnets_are_reported() {
    for allowed in ["10.9.0.0/16", "172.20.0.0/14", "192.168.7.0/24", "fd00:1::/64"] {
        assert_eq!(create(&subnet(allowed)), Ok(vec![allowed.to_owned()]));
    }
    let options = json!({ "Options": { "com.docker.network.driver.mtu": "1400" }, "Internal": true });
    assert_eq!(create(&options), Ok(vec![]));
}

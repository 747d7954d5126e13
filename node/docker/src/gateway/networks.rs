//! Checks new networks. One of another type than `bridge`, or with a bridge that exists, connects
//! containers to the host's own networks.

use std::net::IpAddr;

use bollard::models::{Ipam, NetworkCreateRequest};

use super::confine::Checker;
use super::error::{Refusal, quoted};

/// Options of the driver `bridge` that only affect the new network.
const OPTIONS: [&str; 6] = [
    "com.docker.network.bridge.enable_icc",
    "com.docker.network.bridge.enable_ip_masquerade",
    "com.docker.network.bridge.host_binding_ipv4",
    "com.docker.network.container_iface_prefix",
    "com.docker.network.driver.mtu",
    "com.docker.network.enable_ipv6",
];

pub(super) fn check(checker: &mut Checker<'_>, body: &NetworkCreateRequest) -> Result<(), Refusal> {
    let NetworkCreateRequest {
        attachable: _,
        config_from,
        config_only,
        driver,
        enable_ipv4: _,
        enable_ipv6: _,
        ingress,
        internal: _,
        ipam,
        labels: _,
        name: _,
        options,
        scope,
    } = body;
    let driver = driver.as_deref().unwrap_or_default();
    let reason = format!("the network driver {} can reach the host", quoted(driver));
    checker.refuse_if(!["", "bridge"].contains(&driver), &reason, "--driver bridge")?;
    for (name, _) in options.iter().flatten().filter(|(name, _)| !OPTIONS.contains(&name.as_str())) {
        let reason = format!("the network option {} can reach the host", quoted(name));
        checker.refuse_if(true, &reason, "omit the option")?;
    }
    let copies =
        config_from.as_ref().and_then(|from| from.network.as_ref()).is_some_and(|from| !from.is_empty());
    let is_special = copies || *config_only == Some(true) || *ingress == Some(true);
    checker.refuse_if(
        is_special,
        "such a network can reach the host",
        "omit --config-from, --config-only and --ingress",
    )?;
    let is_local = ["", "local"].contains(&scope.as_deref().unwrap_or_default());
    checker.refuse_if(!is_local, "the network would exist on several hosts", "--scope local")?;
    ipam.iter().try_for_each(|ipam| check_addresses(checker, ipam))
}

/// The host sends packets for the subnet to the new network, and no longer to their real
/// destination.
fn check_addresses(checker: &mut Checker<'_>, ipam: &Ipam) -> Result<(), Refusal> {
    let Ipam { driver, config, options } = ipam;
    let is_default = ["", "default"].contains(&driver.as_deref().unwrap_or_default());
    let is_plain = is_default && options.iter().flatten().next().is_none();
    checker.refuse_if(
        !is_plain,
        "drivers for addresses can reach the host",
        "omit --ipam-driver and --ipam-opt",
    )?;
    for subnet in config.iter().flatten().filter_map(|config| config.subnet.as_ref()) {
        let reason = format!("the subnet {} can take packets of the host", quoted(subnet));
        let hint = "use a part of 10.0.0.0/8, 172.16.0.0/12, 192.168.0.0/16 or fc00::/7";
        checker.refuse_if(!subnet.is_empty() && !is_private(subnet), &reason, hint)?;
        if checker.host_paths.is_some() && !subnet.is_empty() {
            checker.found.subnets.insert(subnet.clone());
        }
    }
    Ok(())
}

/// Whether all addresses of a subnet such as `10.1.0.0/16` are private.
fn is_private(subnet: &str) -> bool {
    let parsed =
        subnet.split_once('/').and_then(|(ip, bits)| Some((ip.parse().ok()?, bits.parse::<u8>().ok()?)));
    match parsed {
        Some((IpAddr::V4(ip), bits)) => {
            let least = match ip.octets() {
                [10, ..] => 8,
                [172, 16..=31, ..] => 12,
                [192, 168, ..] => 16,
                _ => return false,
            };
            (least..=32).contains(&bits)
        }
        Some((IpAddr::V6(ip), bits)) => ip.is_unique_local() && (7..=128).contains(&bits),
        None => false,
    }
}

#[cfg(test)]
#[path = "networks_tests.rs"]
mod tests;

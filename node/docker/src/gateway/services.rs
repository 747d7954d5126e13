//! Checks the container of a service, with all that its host sets up for it, for a user without the
//! permission `host`. A refusal names the key of the compose file.

use bollard::models::{Ipam, IpamConfig, NetworkCreateRequest};
use longshore_model::container::{ContainerSpec, LABEL_PREFIX, NetworkSpec, ServiceSetup};

use super::confine::{Checker, HostPaths, References, check_options};
use super::error::{Refusal, quoted};
use super::{mounts, networks};

/// The options of `docker run` whose keys are not simply written with underscores.
const KEYS: [(&str, &str); 13] = [
    ("annotation", "annotations"),
    ("cgroupns", "cgroup"),
    ("device", "devices"),
    ("device-cgroup-rule", "device_cgroup_rules"),
    ("link", "links"),
    ("log-driver", "logging"),
    ("log-opt", "logging"),
    ("mount", "volumes"),
    ("network", "network_mode"),
    ("sysctl", "sysctls"),
    ("userns", "userns_mode"),
    ("volume", "volumes"),
    ("volume-driver", "volumes"),
];

/// With the key.
pub type KeyRefusal = (String, Refusal);

fn at(key: &str) -> impl Fn(Refusal) -> KeyRefusal {
    move |refusal| (key.to_owned(), refusal)
}

/// The caller must check that the containers in the result are the project's.
pub fn check_service(
    spec: &ContainerSpec,
    setup: &ServiceSetup,
    host_paths: HostPaths<'_>,
) -> Result<References, KeyRefusal> {
    let mut spec = ContainerSpec { service: None, ..spec.clone() };
    // On a network of the project, a link is only an alias.
    if setup.networks.first().is_some_and(|it| !["bridge", "default"].contains(&&*it.network.name)) {
        spec.more.options.remove("link");
    }
    let found = check_options(&spec, host_paths).map_err(|it| (key_of(&spec, &it, host_paths), it))?;
    let mut checker = Checker { host_paths: Some(host_paths), found };
    for volume in &setup.volumes {
        let checked = mounts::check_driver(&mut checker, volume.driver.as_deref(), &volume.options);
        checked.and(check_labels(volume.labels.keys())).map_err(at("volumes"))?;
    }
    for attachment in &setup.networks {
        check_network(&mut checker, &attachment.network).map_err(at("networks"))?;
    }
    for (key, hooks) in [("post_start", &setup.hooks.post_start), ("pre_stop", &setup.hooks.pre_stop)] {
        let (is_privileged, reason) =
            (hooks.iter().any(|it| it.is_privileged), "a privileged hook has full control of the host");
        checker.refuse_if(is_privileged, reason, "omit `privileged`").map_err(at(key))?;
    }
    for network in setup.builds().filter_map(|build| build.more.network.as_deref()) {
        let (is_own, reason) = (
            ["default", "none"].contains(&network),
            format!("the build would use the network {}", quoted(network)),
        );
        checker.refuse_if(!is_own, &reason, "omit `network`").map_err(at("build"))?;
    }
    for (_, path) in setup.data.sources.iter().filter_map(|source| source.in_place.as_ref()) {
        let reason = format!("the project uses {}, a folder of its host", quoted(path));
        checker.refuse_if(true, &reason, "use a volume").map_err(at("volumes"))?;
    }
    Ok(checker.found)
}

/// The key without which the container would not get this refusal.
fn key_of(spec: &ContainerSpec, refusal: &Refusal, host_paths: HostPaths<'_>) -> String {
    let is_cause = |option: &&str| {
        let mut without = spec.clone();
        without.more.options.remove(*option);
        without.network.take_if(|_| *option == "network");
        check_options(&without, host_paths).err().as_ref() != Some(refusal)
    };
    let option =
        spec.more.options.keys().map(String::as_str).chain(["network"]).find(is_cause).unwrap_or("volume");
    KEYS.iter().find(|(known, _)| *known == option).map_or(option, |(_, key)| key).replace('-', "_")
}

fn check_labels<'a>(mut names: impl Iterator<Item = &'a String>) -> Result<(), Refusal> {
    names
        .find(|name| name.starts_with(LABEL_PREFIX))
        .map_or(Ok(()), |name| Err(Refusal::ReservedLabel(quoted(name))))
}

fn check_network(checker: &mut Checker<'_>, spec: &NetworkSpec) -> Result<(), Refusal> {
    checker.refuse_if(spec.name == "host", "the network is that of the host", "use another network")?;
    checker.found.add_network(&spec.name);
    check_labels(spec.labels.keys())?;
    let subnets =
        spec.subnets.iter().map(|it| IpamConfig { subnet: Some(it.subnet.clone()), ..Default::default() });
    let request = NetworkCreateRequest {
        driver: spec.driver.clone(),
        options: Some(spec.options.clone().into_iter().collect()),
        ipam: Some(Ipam { config: Some(subnets.collect()), ..Default::default() }),
        ..Default::default()
    };
    networks::check(checker, &request)
}

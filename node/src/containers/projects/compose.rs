//! Gives a new container what Docker Compose would, so that `docker compose ps`, `exec` and `logs`
//! find it. None of that is in its specification, so it changes no version.

use longshore_model::container::{Owner, ServiceSetup, VolumeSpec};

use super::Hosting;
use crate::core::credentials::open_project_secret;
use crate::docker::{EngineError, NewContainer};

fn labels<const N: usize>(pairs: [(&str, &str); N]) -> [(String, String); N] {
    pairs.map(|(name, value)| (format!("com.docker.compose.{name}"), value.to_owned()))
}

impl Hosting {
    /// Completes the container with this number, from 1. Returns what it needs set up.
    pub(crate) fn as_compose(setup: &ServiceSetup, number: u32, new: &mut NewContainer) -> ServiceSetup {
        let (mut complete, compose, project) = (setup.clone(), &setup.compose, setup.project.as_str());
        // Compose sees only containers with a hash. This one is never its own, so `up` replaces
        // the container; without one, it would start a second container on the same volumes.
        let hash = format!("{:016x}", setup.version);
        new.labels.extend(labels([
            ("config-hash", &hash),
            ("container-number", &number.to_string()),
            ("oneoff", if *setup.is_one_off { "True" } else { "False" }),
        ]));
        new.labels.extend(compose.labels.clone());
        for port in &compose.published {
            new.spec.more.options.entry("expose".to_owned()).or_default().push(port.to_string());
        }
        // Networks and volumes get no hash: Compose would offer to create them anew.
        for attachment in &mut complete.networks {
            if let Some(key) = compose.network_keys.get(&attachment.network.name) {
                attachment.network.labels.extend(labels([("project", project), ("network", key)]));
            }
            // Docker's own networks know no aliases.
            let name = compose.name_prefix.as_ref().filter(|_| !attachment.aliases.is_empty());
            attachment.aliases.extend(name.map(|prefix| format!("{prefix}{number}")));
        }
        complete.volumes = Self::volumes_as_compose(setup, &Owner::of(&new.spec));
        complete.secrets.retain(|secret| !compose.copied.contains(&secret.target));
        complete
    }

    /// The volumes that a host creates for a service, with their labels.
    pub(super) fn volumes_as_compose(setup: &ServiceSetup, owner: &Owner) -> Vec<VolumeSpec> {
        let mut volumes = setup.volumes.clone();
        for (name, key) in &setup.compose.volume_keys {
            let given = volumes.extract_if(.., |volume| volume.name == *name).last();
            let mut volume =
                given.unwrap_or_else(|| VolumeSpec { name: name.clone(), ..VolumeSpec::default() });
            volume.labels.extend(labels([("project", setup.project.as_str()), ("volume", key)]));
            volumes.push(volume);
        }
        volumes.iter_mut().for_each(|volume| volume.labels.extend(owner.labels()));
        volumes
    }

    /// Copies configs into a container that has not started. A mounted file cannot be replaced, as
    /// `sed -i` does.
    pub(crate) async fn copy_configs(
        &self,
        container: &str,
        setup: &ServiceSetup,
    ) -> Result<(), EngineError> {
        for config in setup.secrets.iter().filter(|it| setup.compose.copied.contains(&it.target)) {
            let value = self
                .parts
                .core
                .group
                .with_state(|state| open_project_secret(state, &config.name, &config.sealed));
            let reason = format!("another fleet has encrypted the config {}", config.name);
            let value = value.ok_or(EngineError::Host { reason })?;
            self.parts.host.copy_file(container, config, &value).await?;
        }
        Ok(())
    }

    /// Those of the volumes that exist, as far as the engine answers.
    pub(crate) async fn volumes(&self, names: &[String]) -> Vec<VolumeSpec> {
        let mut found = Vec::new();
        for name in names {
            found.extend(self.parts.host.volume_settings(name).await.ok().flatten());
        }
        found
    }
}

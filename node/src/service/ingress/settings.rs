//! Reads the settings of `longshore ingress set`.

use std::net::Ipv4Addr;

use data_encoding::BASE64URL_NOPAD;
use hyper::Uri;
use longshore_api::types::{ApiError, IngressChange, IngressEdit};
use longshore_certificates::tls::has_certificates;
use longshore_model::ingress::{Authority, FILE_BYTES_MAX, Settings, check_subnets, is_service_name};

use super::invalid;
use super::site_keys::seal_key;
use crate::service::NodeApi;
use crate::service::keys::router_error;

const NAMED: [(&str, &str); 2] = [
    ("letsencrypt", "https://acme-v02.api.letsencrypt.org/directory"),
    ("letsencrypt-staging", "https://acme-staging-v02.api.letsencrypt.org/directory"),
];
const NONE: &str = "none";
const TRUSTED_MAX: usize = 256;
const TEXT_BYTES_MAX: usize = 1_000;

/// The id, and the key in base64url.
fn binding(text: &str) -> Option<(String, String)> {
    let [id, key] = Vec::from_iter(text.split([':', ' ', '\t', '\r', '\n']).filter(|it| !it.is_empty()))[..]
    else {
        return None;
    };
    let key = key.trim_end_matches('=').replace('+', "-").replace('/', "_");
    (text.len() <= TEXT_BYTES_MAX && BASE64URL_NOPAD.decode(key.as_bytes()).is_ok())
        .then(|| (id.to_owned(), key))
}

fn email(given: &str) -> Result<String, ApiError> {
    let address = given.trim().trim_start_matches("mailto:");
    let is_plain = address.bytes().all(|it| it.is_ascii_graphic() && !b",?<>".contains(&it));
    if !is_plain || address.parse::<lettre::Address>().is_err() {
        return Err(invalid("--email takes one address, such as ops@example.com"));
    }
    Ok(address.to_owned())
}

impl NodeApi {
    fn authority(&self, name: &str, change: &IngressChange) -> Result<Authority, ApiError> {
        let edit: &IngressEdit = &change.edit;
        let directory =
            NAMED.iter().find(|it| it.0.eq_ignore_ascii_case(name)).map_or(name, |it| it.1).to_owned();
        let is_url = directory.parse::<Uri>().is_ok_and(|it| it.scheme_str() == Some("https"))
            && !directory.contains('@');
        if !is_url || directory.len() > TEXT_BYTES_MAX {
            return Err(invalid(
                "--acme takes letsencrypt, letsencrypt-staging, none, or the https:// URL of a directory",
            ));
        }
        if !edit.accept_terms {
            return Err(invalid(format!(
                "an account needs your consent to the terms that {directory} names"
            ))
            .hint("read them, and add --accept-terms"));
        }
        if edit.acme_ca.as_ref().is_some_and(|it| {
            it.len() > FILE_BYTES_MAX || it.contains("PRIVATE KEY") || !has_certificates(it)
        }) {
            return Err(invalid("--acme-ca takes only certificates in PEM format, of at most 32 KiB"));
        }
        let sealed = |text: &String| {
            let (id, key) = binding(text)
                .ok_or("the file of --eab-file must have KEY_ID:HMAC_KEY, as the authority has given them")?;
            seal_key(&self.core, &key.into()).map(|sealed| (id, sealed))
        };
        // Another contact means another account.
        let before = self.ingress(|it| it.settings.authority.clone()).filter(|it| it.directory == directory);
        let contact = change.email.as_deref().map(email).transpose()?.or(before.map(|it| it.email.0));
        Ok(Authority {
            directory,
            roots: edit.acme_ca.clone().unwrap_or_default(),
            email: contact.unwrap_or_default().into(),
            binding: edit.eab.as_ref().map(sealed).transpose().map_err(invalid)?,
        })
    }

    fn floating_address(&self, text: &str) -> Result<Ipv4Addr, ApiError> {
        let is_usable = |it: &Ipv4Addr| (1..224).contains(&it.octets()[0]) && !it.is_loopback();
        let address = text.parse().ok().filter(is_usable).ok_or_else(|| {
            invalid("--float takes none, or a free IPv4 address in the subnet of the hosts, without a prefix")
        })?;
        let owner = self.core.group.with_state(|state| {
            state
                .membership
                .members()
                .find(|it| it.profile.address.ip() == address)
                .map(|it| it.profile.name.clone())
        });
        owner.map_or(Ok(address), |name| {
            Err(invalid(format!("{address} is the address of {name}")).hint("choose one that no machine has"))
        })
    }

    pub(super) fn edited_settings(
        &self,
        mut settings: Settings,
        change: &IngressChange,
    ) -> Result<Settings, ApiError> {
        let edit = &change.edit;
        match edit.acme.as_deref() {
            None if edit.acme_ca.is_some() || edit.eab.is_some() || change.email.is_some() => {
                return Err(invalid("--acme-ca, --eab-file and --email need --acme"));
            }
            None => {}
            Some(name) => {
                settings.authority = (name != NONE).then(|| self.authority(name, change)).transpose()?
            }
        }
        match edit.ports.as_deref() {
            None => {}
            Some(&[http @ 1..=u16::MAX, https @ 1..=u16::MAX]) if http != https => {
                settings.ports = [http, https]
            }
            Some(_) => return Err(invalid("--ports takes two different ports, such as 8080,8443")),
        }
        if let Some(trusted) = &edit.trust {
            settings.trusted =
                trusted.iter().map(|it| it.trim().to_owned()).filter(|it| it != NONE).collect();
            if trusted.len() > TRUSTED_MAX {
                return Err(invalid("--trust takes 256 subnets at most"));
            }
            let subnets =
                Vec::from_iter(settings.trusted.iter().filter(|item| !is_service_name(item)).cloned());
            check_subnets(&subnets)
                .map_err(|why| invalid(why).hint("or name a service, such as edge/traefik"))?;
        }
        if let Some(text) = &edit.float {
            settings.float = (text != NONE).then(|| self.floating_address(text)).transpose()?;
        }
        Ok(settings)
    }

    pub(super) async fn check_trusted_services(
        &self,
        old: &Settings,
        new: &Settings,
    ) -> Result<(), ApiError> {
        for name in new.trusted.iter().filter(|item| is_service_name(item) && !old.trusted.contains(item)) {
            let (project, service) = name.split_once('/').unwrap_or_default();
            let info = match project.parse() {
                Ok(project) => self.router.project(&project).await.map_err(router_error)?,
                Err(_) => None,
            };
            if info.is_none_or(|info| info.project.service(service).is_none()) {
                return Err(invalid(format!("--trust: there is no service {name:?}")).hint("longshore ls"));
            }
        }
        Ok(())
    }
}

//! Where a target is, as users type it.

use std::path::PathBuf;

use rusty_s3::{Bucket, UrlStyle};
use url::{Host, Url};

use crate::credentials::Server;
use crate::objects::is_key;

/// Servers without regions accept this one.
const DEFAULT_REGION: &str = "us-east-1";
/// S3 allows keys of 1024 bytes. The layout needs the rest.
const URL_BYTES_MAX: usize = 400;
const CA_BYTES_MAX: usize = 64 << 10;

/// The address of a backup target: a bucket or a folder.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Location {
    /// `s3://bucket/prefix` or `/absolute/folder`.
    pub url: String,
    /// Without one, the bucket is at AWS.
    pub endpoint: Option<String>,
    pub region: Option<String>,
    /// The bucket is part of the host name, instead of the path.
    pub virtual_host: bool,
    /// Authorities that are trusted beside the host's.
    pub ca_pem: Option<String>,
}

pub(crate) enum Place {
    Folder(PathBuf),
    Bucket(Box<Address>),
}

#[derive(Debug)]
pub(crate) struct Address {
    pub(crate) bucket: Bucket,
    /// Empty, or ends with `/`.
    pub(crate) prefix: String,
    pub(crate) ca_pem: Option<String>,
}

impl Location {
    /// # Errors
    /// Says what is wrong. It quotes no URL, since people put passwords there.
    pub fn check(&self) -> Result<(), String> {
        self.place().map(drop)
    }

    /// Takes the endpoint and the region that a credentials file names. With an endpoint of its own
    /// it takes neither, since that region is another server's.
    ///
    /// # Errors
    /// If the file or the result is invalid. It blames the file, so call [`Self::check`] first.
    pub fn with_server_of(self, credentials_file: &[u8]) -> Result<Self, String> {
        if self.is_folder() || self.endpoint.is_some() {
            return Ok(self);
        }
        let Server { endpoint, region } = Server::parse(credentials_file)?;
        // Amazon has an endpoint for each region, so `--region` chooses both.
        let is_at_amazon = endpoint.as_ref().is_none_or(|endpoint| endpoint.contains(".amazonaws.com"));
        if is_at_amazon && self.region.is_some() {
            return Ok(self);
        }

        let completed = Self { endpoint, region: self.region.or(region), ..self };
        completed.check().map_err(|why| {
            format!("the server in the credentials file is not usable ({why}); give --endpoint and --region")
        })?;
        Ok(completed)
    }

    pub fn is_folder(&self) -> bool {
        self.url.starts_with('/')
    }

    /// Whether requests use `http://`.
    pub fn is_unencrypted(&self) -> bool {
        matches!(self.place(), Ok(Place::Bucket(address)) if address.bucket.base_url().scheme() == "http")
    }

    pub(crate) fn place(&self) -> Result<Place, String> {
        if self.url.len() > URL_BYTES_MAX || self.url.contains(char::is_control) {
            return Err(format!(
                "a target's address has at most {URL_BYTES_MAX} bytes, and no control characters"
            ));
        }
        if self.is_folder() { self.folder().map(Place::Folder) } else { self.address().map(Place::Bucket) }
    }

    fn folder(&self) -> Result<PathBuf, String> {
        if *self != (Self { url: self.url.clone(), ..Self::default() }) {
            return Err(
                "--endpoint, --region, --virtual-host and --ca are for buckets, not for folders".into()
            );
        }
        if self.url.split('/').any(|name| name == "..")
            || self.url.split('/').all(|name| matches!(name, "" | "."))
        {
            return Err("a target's folder must be below /, and have no `..` in its path".into());
        }
        Ok(PathBuf::from(&self.url))
    }

    fn address(&self) -> Result<Box<Address>, String> {
        let path = self.url.strip_prefix("s3://").ok_or(
            "a target is s3://BUCKET/PREFIX or an absolute folder; give a server's URL with --endpoint",
        )?;
        let (name, prefix) = path.split_once('/').unwrap_or((path, ""));
        if !is_key(name) || name.contains('=') {
            return Err("a bucket's name has only letters, digits and . _ -; the server's URL belongs in \
                        --endpoint, and keys in --credentials-file"
                .into());
        }
        let prefix = match prefix.trim_end_matches('/') {
            "" => String::new(),
            prefix if is_key(prefix) => format!("{prefix}/"),
            _ => return Err(
                "a prefix is names of A-Z a-z 0-9 . _ = - with one / between them; none begins with a dot"
                    .into(),
            ),
        };
        let region = self.region.as_deref().unwrap_or(DEFAULT_REGION);
        if !(1..=64).contains(&region.len())
            || !region.bytes().all(|it| it.is_ascii_alphanumeric() || b"-_".contains(&it))
        {
            return Err("a region has only letters, digits, - and _, such as eu-central-1".into());
        }
        let endpoint = self.endpoint_in(region)?;
        if let Some(pem) = &self.ca_pem {
            if pem.len() > CA_BYTES_MAX
                || !pem.contains("-----BEGIN CERTIFICATE-----")
                || pem.contains("PRIVATE KEY")
            {
                return Err(
                    "--ca needs a PEM file of at most 64 KiB, with certificates and no private key".into()
                );
            }
            if endpoint.scheme() == "http" {
                return Err("--ca needs an endpoint with https://".into());
            }
        }
        if self.virtual_host && !matches!(endpoint.host(), Some(Host::Domain(_))) {
            return Err("--virtual-host needs an endpoint with a host name, not an IP address".into());
        }
        let style = if self.virtual_host { UrlStyle::VirtualHost } else { UrlStyle::Path };
        let bucket = Bucket::new(endpoint, style, name.to_owned(), region.to_owned()).map_err(|_| {
            format!("the bucket {name} cannot be part of a host name; leave out --virtual-host")
        })?;
        Ok(Box::new(Address { bucket, prefix, ca_pem: self.ca_pem.clone() }))
    }

    fn endpoint_in(&self, region: &str) -> Result<Url, &'static str> {
        let country = if region.starts_with("cn-") { ".cn" } else { "" };
        let text =
            self.endpoint.clone().unwrap_or_else(|| format!("https://s3.{region}.amazonaws.com{country}"));
        let url = Url::parse(&text).ok().filter(|url| matches!(url.scheme(), "http" | "https"));
        let url = url
            .filter(|_| text.len() <= URL_BYTES_MAX)
            .ok_or("an endpoint is a URL such as https://s3.example.com")?;
        if !url.username().is_empty() || url.password().is_some() || url.query().or(url.fragment()).is_some()
        {
            return Err("an endpoint has no login and no query; give keys with --credentials-file");
        }
        Ok(url)
    }
}

//! Encrypts the private keys of certificates and ACME accounts, which the control log holds.

use longshore_model::ingress::{Certificate, FILE_BYTES_MAX};

use crate::core::Core;
use crate::core::credentials::{SITE_KEY, open_project_secret, seal_project_secret};
use crate::ports::certificates::{Checked, Secret};

/// Encrypts a key with the fleet's data key.
pub(in crate::service) fn seal_key(core: &Core, key: &Secret) -> Result<Vec<u8>, String> {
    let sealed = core.group.with_state(|state| {
        let (_, data_key) = state.data_key()?;
        Some(seal_project_secret(data_key, SITE_KEY, key.0.as_bytes()))
    });
    sealed.ok_or_else(|| "there is no fleet yet".to_owned())
}

/// Reverses [`seal_key`].
pub(in crate::service) fn open_key(core: &Core, sealed: &[u8]) -> Result<Secret, String> {
    let key = core.group.with_state(|state| open_project_secret(state, SITE_KEY, sealed));
    Ok(String::from_utf8_lossy(&key.ok_or("another fleet has encrypted its key")?).into_owned().into())
}

/// A certificate as the control log holds it, with its key encrypted.
pub(in crate::service) fn seal_certificate(core: &Core, checked: Checked) -> Result<Certificate, String> {
    let Checked { chain, key, names, issuer, validity } = checked;
    if chain.len() > FILE_BYTES_MAX {
        return Err("the chain has more than 32 KiB".to_owned());
    }
    Ok(Certificate {
        hash: format!("{:.32}", blake3::hash(chain.as_bytes()).to_hex()),
        sealed_key: seal_key(core, &key)?,
        chain,
        names,
        issuer,
        not_before_ms: validity.start,
        not_after_ms: validity.end,
        directory: None,
    })
}

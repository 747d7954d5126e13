//! Registry credentials, and secrets of builds and projects. They are encrypted with a key of the
//! fleet, and decrypted only for one call to an engine.
//!
//! Must never: store them decrypted, log them, or return them in a reply.

use std::sync::Arc;

use longshore_core::Runtime;
use longshore_model::container::SecretMount;
use longshore_model::control::{
    AuthorityRecord, ControlState, CredentialRecord, RotationCommand, SealedItem,
};
use longshore_model::image::ImageReference;
use longshore_model::operations::BuildSecret;
use longshore_model::projects::{Project, Service};
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use zeroize::Zeroizing;

use crate::core::Core;
use crate::docker::{ContainerEngine, Credentials, Secret};

/// Contexts for the key derivation of blake3 (section 2.2 of its paper).
const REGISTRY_CONTEXT: &str = "longshore 2026-11-30 registry credentials";
const SECRET_CONTEXT: &str = "longshore 2026-12-21 build secrets";
const PROJECT_CONTEXT: &str = "longshore 2026-12-26 secrets of projects";
const NONCE_CONTEXT: &str = "longshore 2026-12-26 nonces for secrets of projects";

/// Derives a key from a data key. Every member stores that key, so a data folder is enough to
/// decrypt the credentials.
fn derive_key(context: &str, authority: &AuthorityRecord) -> LessSafeKey {
    let key = Zeroizing::new(blake3::derive_key(context, &authority.key_pem));
    LessSafeKey::new(UnboundKey::new(&CHACHA20_POLY1305, &*key).expect("the key has the algorithm's length"))
}

/// Associated data of an encrypted password. It prevents use with another registry or user name.
fn associated_data(registry: &str, username: &str) -> Vec<u8> {
    [registry.as_bytes(), &[0], username.as_bytes()].concat()
}

/// Encrypts bytes. The result starts with the nonce.
fn seal_bytes(key: &LessSafeKey, associated_data: Vec<u8>, bytes: &[u8]) -> Vec<u8> {
    let mut nonce = [0; NONCE_LEN];
    Runtime::entropy(&mut nonce);
    seal_with(key, nonce, associated_data, bytes)
}

fn seal_with(key: &LessSafeKey, nonce: [u8; NONCE_LEN], associated_data: Vec<u8>, bytes: &[u8]) -> Vec<u8> {
    let mut sealed = bytes.to_vec();
    let done = key.seal_in_place_append_tag(
        Nonce::assume_unique_for_key(nonce),
        Aad::from(associated_data),
        &mut sealed,
    );
    done.expect("the input is far shorter than the algorithm's limit");
    [nonce.as_slice(), &sealed].concat()
}

fn open_bytes(key: &LessSafeKey, associated_data: Vec<u8>, sealed: &[u8]) -> Option<Zeroizing<Vec<u8>>> {
    let (nonce, sealed) = sealed.split_first_chunk::<NONCE_LEN>()?;
    let mut sealed = Zeroizing::new(sealed.to_vec());
    let nonce = Nonce::assume_unique_for_key(*nonce);
    let opened = key.open_in_place(nonce, Aad::from(associated_data), &mut sealed).ok()?;
    Some(Zeroizing::new(opened.to_vec()))
}

fn open_named(context: &str, key: &AuthorityRecord, name: &str, sealed: &[u8]) -> Option<Zeroizing<Vec<u8>>> {
    open_bytes(&derive_key(context, key), name.as_bytes().to_vec(), sealed)
}

/// These values do not name their key: they are small, rarely opened, and mostly have the newest.
fn with_any_key<T>(state: &ControlState, open: impl Fn(&AuthorityRecord) -> Option<T>) -> Option<T> {
    state.data_keys().rev().find_map(open)
}

pub(crate) fn seal(authority: &AuthorityRecord, registry: &str, username: &str, password: &str) -> Vec<u8> {
    seal_bytes(
        &derive_key(REGISTRY_CONTEXT, authority),
        associated_data(registry, username),
        password.as_bytes(),
    )
}

fn open(authority: &AuthorityRecord, registry: &str, record: &CredentialRecord) -> Option<Zeroizing<String>> {
    let opened = open_bytes(
        &derive_key(REGISTRY_CONTEXT, authority),
        associated_data(registry, &record.username),
        &record.sealed,
    )?;
    Some(Zeroizing::new(String::from_utf8(opened.to_vec()).ok()?))
}

/// Encrypts a build secret. `id` is its name in the Dockerfile.
pub(crate) fn seal_secret(authority: &AuthorityRecord, id: &str, value: &[u8]) -> BuildSecret {
    BuildSecret {
        id: id.to_owned(),
        sealed: seal_bytes(&derive_key(SECRET_CONTEXT, authority), id.as_bytes().to_vec(), value),
    }
}

/// Decrypts the secrets of a build. Skips those that another fleet encrypted.
pub(crate) fn open_secrets(state: &ControlState, secrets: &[BuildSecret]) -> Vec<Secret> {
    let opened = secrets.iter().filter_map(|secret| {
        let value = with_any_key(state, |key| open_named(SECRET_CONTEXT, key, &secret.id, &secret.sealed))?;
        Some(Secret { id: secret.id.clone(), value })
    });
    opened.collect()
}

/// Encrypts a secret of a project. The nonce is a keyed hash of name and value, as in SIV. So the
/// same secret gives the same bytes, and a deploy can tell that it has not changed.
pub(crate) fn seal_project_secret(authority: &AuthorityRecord, name: &str, value: &[u8]) -> Vec<u8> {
    let key = Zeroizing::new(blake3::derive_key(NONCE_CONTEXT, &authority.key_pem));
    let (mut hasher, mut nonce) = (blake3::Hasher::new_keyed(&key), [0; NONCE_LEN]);
    hasher.update(&(name.len() as u64).to_le_bytes()).update(name.as_bytes()).update(value);
    hasher.finalize_xof().fill(&mut nonce);
    seal_with(&derive_key(PROJECT_CONTEXT, authority), nonce, name.as_bytes().to_vec(), value)
}

/// `None`: another fleet has encrypted it, or under another name.
pub(crate) fn open_project_secret(
    state: &ControlState,
    name: &str,
    sealed: &[u8],
) -> Option<Zeroizing<Vec<u8>>> {
    with_any_key(state, |key| open_named(PROJECT_CONTEXT, key, name, sealed))
}

/// Whether a secret of a project was encrypted before the last rotation.
pub(crate) fn has_old_key(state: &ControlState, secret: &SecretMount) -> bool {
    state
        .data_key()
        .is_some_and(|(_, key)| open_named(PROJECT_CONTEXT, key, &secret.name, &secret.sealed).is_none())
}

/// Gives the secrets whose values have not changed the bytes that the project has for them. These
/// count for the version of a service, so a new data key would otherwise replace its containers.
pub(crate) fn keep_sealed(state: &ControlState, services: &mut [Service], project: &Project) {
    longshore_core::mutant!("restart-for-a-new-key" => return);
    let value = |it: &SecretMount| open_project_secret(state, &it.name, &it.sealed);
    for setup in services.iter_mut().filter_map(|it| it.container.service.as_deref_mut()) {
        let before = || {
            project.all_services().filter(|it| it.name == setup.service).flat_map(|it| &it.setup().secrets)
        };
        for secret in &mut setup.secrets {
            if let Some(same) = before().find(|old| old.name == secret.name && value(old) == value(secret)) {
                secret.sealed.clone_from(&same.sealed);
            }
        }
    }
}

/// The name under which the URLs of receivers are encrypted. No secret can have it.
pub(crate) const RECEIVER_URL: &str = "\0receiver";

/// The same for the keys of certificates and of the ACME account.
pub(crate) const SITE_KEY: &str = "\0site";

/// The same for the credentials and the recovery key of a target.
pub(crate) const TARGET_SECRETS: &str = "\0target";

/// The command that encrypts an item with the present data key. `None`: it needs none.
pub(crate) fn reseal(state: &ControlState, item: SealedItem) -> Option<RotationCommand> {
    let (_, key) = state.data_key()?;
    let (old, new) = match &item {
        SealedItem::Secret(name) => {
            let old = &state.secrets.get(name)?.sealed;
            (old, seal_project_secret(key, name, &open_project_secret(state, name, old)?))
        }
        SealedItem::Receiver(name) => {
            let old = &state.notifications.receivers.get(name)?.sealed;
            (old, seal_project_secret(key, RECEIVER_URL, &open_project_secret(state, RECEIVER_URL, old)?))
        }
        SealedItem::Target(name) => {
            let old = &state.targets.all.get(name)?.sealed;
            (old, seal_project_secret(key, TARGET_SECRETS, &open_project_secret(state, TARGET_SECRETS, old)?))
        }
        SealedItem::Registry(name) => {
            let record = state.credentials.get(name).filter(|record| open(key, name, record).is_none())?;
            let password = with_any_key(state, |key| open(key, name, record))?;
            (&record.sealed, seal(key, name, &record.username, &password))
        }
    };
    (*old != new).then(|| RotationCommand::Reseal { item, old: old.clone(), new })
}

/// The fleet's credentials for the registry of an image.
pub(crate) fn credentials_for(state: &ControlState, image: &ImageReference) -> Option<Credentials> {
    let registry = image.registry();
    let record = state.credentials.get(registry)?;
    let password = with_any_key(state, |key| open(key, registry, record))?;
    Some(Credentials { registry: registry.to_owned(), username: record.username.clone(), password })
}

/// All credentials of the fleet. A build needs them, since only its Dockerfile names the base
/// images.
pub(crate) fn all_credentials(state: &ControlState) -> Vec<Credentials> {
    let opened = state.credentials.all().filter_map(|(registry, record)| {
        let password = with_any_key(state, |key| open(key, registry, record))?;
        Some(Credentials { registry: registry.clone(), username: record.username.clone(), password })
    });
    opened.collect()
}

/// Returns the engine with the fleet's credentials for the registry of an image.
pub(crate) fn allowed(
    core: &Core,
    engine: &Arc<dyn ContainerEngine>,
    image: &ImageReference,
) -> Arc<dyn ContainerEngine> {
    match core.group.with_state(|state| credentials_for(state, image)) {
        Some(credentials) => engine.authorized(credentials),
        None => Arc::clone(engine),
    }
}

#[cfg(test)]
mod recorded_tests;
#[cfg(test)]
mod tests {
    use longshore_core::machine::{ApplyContext, LogTime, StateMachine};
    use longshore_core::membership::NodeProfile;
    use longshore_core::{FleetId, FormatLevel, NodeId};
    use longshore_model::control::{Command, RotationStep};

    use super::*;

    #[test]
    fn password_opens_only_for_its_registry_user_and_fleet() {
        let authority =
            |key: &str| AuthorityRecord { certificate_pem: Vec::new(), key_pem: key.as_bytes().to_vec() };
        let sealed = seal(&authority("a"), "r.example", "ci", "s3cret");
        assert!(!sealed.windows(6).any(|window| window == b"s3cret"));
        let record = |username: &str, sealed: &[u8]| CredentialRecord {
            username: username.into(),
            sealed: sealed.to_vec(),
            by: NodeId(1),
            unix_ms: 0,
        };
        let opened = |key: &str, registry: &str, record: &CredentialRecord| {
            open(&authority(key), registry, record).map(|password| password.to_string())
        };
        let good = record("ci", &sealed);
        assert_eq!(opened("a", "r.example", &good).as_deref(), Some("s3cret"));
        assert_eq!(opened("b", "r.example", &good), None);
        assert_eq!(opened("a", "other.example", &good), None);
        assert_eq!(opened("a", "r.example", &record("root", &sealed)), None);
        for at in 0..sealed.len() {
            let mut flipped = sealed.clone();
            flipped[at] ^= 1;
            assert_eq!(opened("a", "r.example", &record("ci", &flipped)), None, "byte {at}");
        }
        assert_eq!(opened("a", "r.example", &record("ci", &sealed[..5])), None);
        assert_ne!(
            sealed,
            seal(&authority("a"), "r.example", "ci", "s3cret"),
            "each encryption uses a new nonce"
        );
    }

    #[test]
    fn build_secret_opens_only_under_its_own_id() {
        let authority = AuthorityRecord { certificate_pem: Vec::new(), key_pem: b"a".to_vec() };
        let secret = seal_secret(&authority, "npm", b"s3cret\0\xff");
        let opened = |context: &str, id: &str| {
            let opened = open_bytes(&derive_key(context, &authority), id.as_bytes().to_vec(), &secret.sealed);
            opened.map(|value| value.to_vec())
        };
        assert_eq!(opened(SECRET_CONTEXT, "npm").as_deref(), Some(b"s3cret\0\xff".as_slice()));
        assert_eq!(opened(SECRET_CONTEXT, "other"), None);
        assert_eq!(opened(REGISTRY_CONTEXT, "npm"), None);
        assert!(!format!("{secret:?}").contains("sealed"), "{secret:?}");
    }

    #[test]
    fn secret_from_after_a_rotation_needs_the_new_key() {
        let key = |byte| AuthorityRecord { certificate_pem: vec![byte], key_pem: vec![byte] };
        let mut state = ControlState::default();
        let at = ApplyContext { index: 1, position: 0, time: LogTime(1), level: FormatLevel::V0_17 };
        let profile = NodeProfile {
            name: "alder".into(),
            address: ([127, 0, 0, 1], 7400).into(),
            zone: None,
            region: None,
            labels: Default::default(),
            version: "0.17.0".into(),
            weight: 1024,
        };
        let (fleet, authority, ring) = (FleetId([7; 16]), key(1), Default::default());
        state.apply(at, Command::Init { fleet, authority, key_hash: [1; 32], profile, ring, unix_ms: 0 });
        let seal = |state: &ControlState| seal_project_secret(state.data_key().unwrap().1, "pw", b"value");
        let stolen = state.clone();
        for command in [
            RotationCommand::Begin { number: 1, absent: [NodeId(1)].into(), unix_ms: 0 },
            RotationCommand::Install { number: 1, nodes: key(2), users: None },
            RotationCommand::Advance((1, RotationStep::Distribute)),
        ] {
            state.apply(at, Command::Rotation(Box::new(command)));
        }
        let opens = |reader| {
            [&stolen, &state].map(|writer| open_project_secret(reader, "pw", &seal(writer)).is_some())
        };
        assert_eq!([opens(&stolen), opens(&state)], [[true, false], [true, true]]);
    }
}

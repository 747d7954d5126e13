//! The real [`Certifier`].

use std::ops::Range;
use std::time::Duration;

use data_encoding::BASE64URL_NOPAD;
use instant_acme::*;
use longshore_core::Instant;
use parking_lot::Mutex;
use rustls::pki_types::PrivatePkcs8KeyDer;

use crate::client::{Https, sentence};
use crate::port::{AcmeError, Certifier, Checked, Login, Progress, Proof, Registration, Secret};
use crate::{files, local};

/// After this time, the directory and the host's authorities are read again.
const SESSION_AGE_MAX: Duration = Duration::from_secs(60);

/// The [`Certifier`] that speaks ACME with a real authority.
#[derive(Default)]
pub struct Acme(Mutex<Option<(Instant, Account)>>);

impl std::fmt::Debug for Acme {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Acme")
    }
}

fn refused(why: impl ToString) -> AcmeError {
    AcmeError::Refused(why.to_string())
}

fn checked(pair: Result<local::Pair, rcgen::Error>) -> Result<Checked, String> {
    pair.map_err(|error| error.to_string()).and_then(|(chain, key)| files::check(&chain, &key))
}

async fn connect(login: &Login) -> Result<(AccountBuilder, PrivatePkcs8KeyDer<'static>), AcmeError> {
    let key = files::private_key(&login.key.0).map_err(refused)?;
    let https = Https::new(&login.roots).await.map_err(refused)?;
    Ok((Account::builder_with_http(Box::new(https)), key.secret_der().to_vec().into()))
}

fn identifier_of(chain: &str) -> Option<CertificateIdentifier<'static>> {
    CertificateIdentifier::try_from(files::certificates(chain).ok()?.first()?).ok()
}

async fn authorization_of<'a>(all: &'a mut Authorizations<'_>) -> Result<AuthorizationHandle<'a>, AcmeError> {
    Ok(all.next().await.ok_or_else(|| refused("the order has no authorization"))??)
}

fn challenge_of<'a>(
    authorization: &'a mut AuthorizationHandle<'a>,
    proof: Proof,
) -> Result<ChallengeHandle<'a>, AcmeError> {
    let (kind, name) = match proof {
        Proof::Http => (ChallengeType::Http01, "HTTP-01"),
        Proof::Dns => (ChallengeType::Dns01, "DNS-01"),
    };
    authorization.challenge(kind).ok_or_else(|| refused(format!("the authority does not offer {name}")))
}

/// instant-acme creates the key of an account with a binding or a contact itself, and shows it only
/// as JSON.
fn key_of(credentials: &AccountCredentials) -> Option<Secret> {
    let der = BASE64URL_NOPAD
        .decode(serde_json::to_value(credentials).ok()?["key_pkcs8"].as_str()?.as_bytes())
        .ok()?;
    Some(files::to_pem("PRIVATE KEY", &der).into())
}

impl Acme {
    async fn account(&self, login: &Login) -> Result<Account, AcmeError> {
        let known = self
            .0
            .lock()
            .clone()
            .filter(|(at, it)| at.elapsed() < SESSION_AGE_MAX && it.id() == login.account);
        if let Some((_, account)) = known {
            return Ok(account);
        }
        let (builder, key) = connect(login).await?;
        let account = builder.from_parts(login.account.clone(), key, login.directory.clone()).await?;
        *self.0.lock() = Some((Instant::now(), account.clone()));
        Ok(account)
    }

    async fn read(&self, login: &Login, order: &str) -> Result<Order, AcmeError> {
        Ok(self.account(login).await?.order(order.to_owned()).await?)
    }
}

#[async_trait::async_trait]
impl Certifier for Acme {
    fn new_key(&self) -> Result<Secret, String> {
        local::new_key().map_err(|error| error.to_string())
    }

    fn check(&self, chain: &str, key: &Secret) -> Result<Checked, String> {
        files::check(chain, key)
    }

    fn new_root(&self, zones: &[&str]) -> Result<Checked, String> {
        checked(local::root(zones))
    }

    fn sign(&self, root: (&str, &Secret), name: &str) -> Result<Checked, String> {
        checked(local::leaf(root, name))
    }

    async fn register(
        &self,
        login: &Login,
        binding: Option<(String, Secret)>,
    ) -> Result<Registration, AcmeError> {
        let ((builder, key), directory) = (connect(login).await?, login.directory.clone());
        let decoded = |(id, secret): (String, Secret)| {
            BASE64URL_NOPAD.decode(secret.0.as_bytes()).map(|key| ExternalAccountKey::new(id, &key))
        };
        let binding = binding.map(decoded).transpose().map_err(refused)?;
        let mailto = format!("mailto:{}", login.email);
        let contact = Vec::from_iter((!login.email.is_empty()).then_some(mailto.as_str()));

        let (account, credentials) = if binding.is_none() && contact.is_empty() {
            builder.create_from_key((Key::from_pkcs8_der(key.clone_key())?, key.into()), directory).await?
        } else {
            let new =
                NewAccount { contact: &contact, terms_of_service_agreed: true, only_return_existing: false };
            builder.create(&new, directory, binding.as_ref()).await?
        };
        *self.0.lock() = None;
        let key = key_of(&credentials).ok_or_else(|| refused("the account has no key"))?;
        Ok(Registration {
            account: account.id().to_owned(),
            thumbprint: account.key_thumbprint().to_owned(),
            key,
        })
    }

    async fn order(&self, login: &Login, name: &str, replaced: Option<&str>) -> Result<String, AcmeError> {
        let (account, names) = (self.account(login).await?, [Identifier::Dns(name.to_owned())]);
        if let Some(old) = replaced.and_then(identifier_of) {
            // Another account or an earlier order may have the right to replace it, and some
            // authorities do not repeat the field in their reply.
            match account.new_order(&NewOrder::new(&names).replaces(old)).await.map_err(AcmeError::from) {
                Ok(order) => return Ok(order.into_parts().0),
                Err(limit @ AcmeError::Limited(..)) => return Err(limit),
                Err(_) => {}
            }
        }
        Ok(account.new_order(&NewOrder::new(&names)).await?.into_parts().0)
    }

    async fn progress(&self, login: &Login, order: &str, proof: Proof) -> Result<Progress, AcmeError> {
        let mut order = self.read(login, order).await?;
        let (status, error) = (order.state().status, order.state().error.clone());
        match status {
            OrderStatus::Ready => return Ok(Progress::Ready),
            OrderStatus::Processing => return Ok(Progress::Working),
            OrderStatus::Valid => {
                return Ok(order.certificate().await?.map_or(Progress::Working, Progress::Issued));
            }
            OrderStatus::Pending | OrderStatus::Invalid => {}
        }
        let mut all = order.authorizations();
        let mut authorization = authorization_of(&mut all).await?;
        let why =
            authorization.challenges.iter().find_map(|it| it.error.as_ref()).or(error.as_ref()).map(sentence);
        if status == OrderStatus::Invalid {
            return Err(refused(why.unwrap_or_else(|| "the order has expired".to_owned())));
        }
        if let Some(why) = why
            && authorization.status != AuthorizationStatus::Valid
        {
            return Ok(Progress::Failing(why));
        }
        if authorization.status != AuthorizationStatus::Pending {
            return Ok(Progress::Working);
        }
        Ok(Progress::Challenged(challenge_of(&mut authorization, proof)?.key_authorization().dns_value()))
    }

    async fn answer(&self, login: &Login, order: &str, proof: Proof) -> Result<(), AcmeError> {
        let mut order = self.read(login, order).await?;
        let mut all = order.authorizations();
        let mut authorization = authorization_of(&mut all).await?;
        let mut challenge = challenge_of(&mut authorization, proof)?;
        if challenge.status != ChallengeStatus::Pending {
            return Ok(());
        }
        // An earlier leader may have answered it. The order tells whether it has failed.
        challenge.set_ready().await.map_err(|error| match error.into() {
            AcmeError::Refused(why) => AcmeError::Passing(why),
            other => other,
        })
    }

    async fn finalize(&self, login: &Login, order: &str, name: &str, key: &Secret) -> Result<(), AcmeError> {
        let request = local::signing_request(name, key).map_err(refused)?;
        Ok(self.read(login, order).await?.finalize_csr(&request).await?)
    }

    async fn renewal_window(&self, login: &Login, chain: &str) -> Option<(Range<u64>, Duration)> {
        let (info, again) =
            self.account(login).await.ok()?.renewal_info(&identifier_of(chain)?).await.ok()?;
        let [start, end] = [info.suggested_window.start, info.suggested_window.end]
            .map(|it| it.unix_timestamp().max(0) as u64 * 1_000);
        (start < end).then_some((start..end, again))
    }
}

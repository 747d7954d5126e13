//! How the user identifies itself to nodes: with an access token or a certificate, both from the
//! environment.
//!
//! Must never: print a token, or send one where others can read it.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use longshore_core::access_token::AccessToken;
use zeroize::Zeroizing;

use super::error::{CliError, Exit};
use longshore_api::client::{Client, Target, TlsClient, Trust};
use longshore_api::config::Variables;
use longshore_api::config::keys::{CERTIFICATE_VARIABLE, TOKEN_FILE_VARIABLE, TOKEN_VARIABLE};

/// A token has 124 characters. The rest allows for blanks, and for UTF-16.
const TOKEN_FILE_MAX_BYTES: u64 = 4 << 10;

/// What the environment says about the user.
pub(super) struct Credentials {
    token: Option<AccessToken>,
    /// The folder with the user's certificate.
    certificate: Option<PathBuf>,
}

impl Credentials {
    pub(super) fn load(variables: &Variables) -> Result<Self, CliError> {
        // An empty variable counts as unset, so that it can be cleared for one command.
        let variable = |name| variables.get(name).filter(|value| !value.is_empty());
        let (name, text) = match (variable(TOKEN_VARIABLE), variable(TOKEN_FILE_VARIABLE)) {
            (Some(_), Some(_)) => {
                let message = format!("{TOKEN_VARIABLE} and {TOKEN_FILE_VARIABLE} are both set");
                return Err(CliError::new(Exit::Usage, message).hint("unset one of them"));
            }
            (Some(token), None) => (TOKEN_VARIABLE.to_owned(), Some(without_junk(token))),
            (None, Some(path)) => (path.clone(), Some(read_token(Path::new(path))?)),
            (None, None) => (String::new(), None),
        };
        let token = text.map(|text| AccessToken::parse(&text)).transpose();
        let token = token.map_err(|error| CliError::new(Exit::Usage, format!("{name}: {error}")))?;
        Ok(Self { token, certificate: variable(CERTIFICATE_VARIABLE).map(PathBuf::from) })
    }

    /// A client of the node at `host`, which is a value of `--host`.
    pub(super) fn client(&self, host: &str) -> Result<Client, CliError> {
        let tls = if host.starts_with("https://") { self.tls()? } else { None };
        self.client_of(Target::parse_with(host, tls.as_ref())?)
    }

    /// A client that sends the token, if there is one.
    pub(super) fn client_of(&self, target: Target) -> Result<Client, CliError> {
        let client = Client::new(target);
        match &self.token {
            Some(token) => Ok(client.with_token(token)?),
            None => Ok(client),
        }
    }

    /// With a token, the certificate is not needed, and may belong to a Docker Engine.
    fn tls(&self) -> Result<Option<TlsClient>, CliError> {
        let tls = match (&self.token, &self.certificate) {
            (Some(token), _) => TlsClient::new(Trust::Fleet(token.authority), None),
            (None, Some(folder)) => TlsClient::from_folder(folder),
            (None, None) => return Ok(None),
        };
        tls.map(Some).map_err(|error| {
            CliError::new(Exit::Usage, error.to_string()).hint(format!(
                "{CERTIFICATE_VARIABLE} is the folder that `longshore access cert create` wrote"
            ))
        })
    }
}

fn read_token(path: &Path) -> Result<Zeroizing<String>, CliError> {
    let failed = |why: &dyn std::fmt::Display| {
        let message = format!("cannot read the access token from {}: {why}", path.display());
        CliError::new(Exit::Usage, message).hint(format!("check {TOKEN_FILE_VARIABLE}"))
    };
    // Text that grows would leave copies of the secret in memory.
    let mut bytes = Zeroizing::new(Vec::with_capacity(TOKEN_FILE_MAX_BYTES as usize + 1));
    let read = File::open(path).and_then(|file| file.take(TOKEN_FILE_MAX_BYTES).read_to_end(&mut bytes));
    read.map_err(|error: io::Error| failed(&error))?;
    let token = without_junk(&String::from_utf8_lossy(&bytes));
    if token.is_empty() { Err(failed(&"the file is empty")) } else { Ok(token) }
}

/// The text without what gets into it when people copy tokens: blanks, line ends, quotes and byte
/// order marks. Also removes the zeros of UTF-16, which some shells write.
fn without_junk(text: &str) -> Zeroizing<String> {
    const QUOTES_AND_MARKS: &str = "\"'`\u{2018}\u{2019}\u{201c}\u{201d}\u{feff}\u{fffd}\u{200b}";
    let mut token = Zeroizing::new(String::with_capacity(text.len()));
    let is_junk = |c: char| c.is_whitespace() || c.is_control() || QUOTES_AND_MARKS.contains(c);
    token.extend(text.chars().filter(|c| !is_junk(*c)));
    token
}

//! Encrypts and decrypts snapshots with a passphrase.

use std::fmt;
use std::io::{BufRead, Write};

use age::scrypt::{Identity, Recipient};
use age::secrecy::SecretString;
use age::stream::{StreamReader, StreamWriter};
use age::{DecryptError, Decryptor, Encryptor};

use super::SnapshotError;

/// Cost of one guess at the passphrase, as a power of two (scrypt): 128 MiB of memory and about
/// half a second.
pub const WORK_FACTOR: u8 = 17;
/// Highest cost accepted from a file: 1 GiB of memory.
const WORK_FACTOR_MAX: u8 = 20;

const FIRST_LINE: &[u8] = b"age-encryption.org/v1\n";
/// Beginning of the last line of the header.
const LAST_LINE: &[u8] = b"--- ";

/// The passphrase of a snapshot. Its `Debug` output hides it.
#[derive(Clone)]
pub struct Passphrase(SecretString);

impl fmt::Debug for Passphrase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Passphrase")
    }
}

impl Passphrase {
    /// `None` if it is empty.
    pub fn new(text: String) -> Option<Self> {
        let passphrase = SecretString::from(text);
        (!age::secrecy::ExposeSecret::expose_secret(&passphrase).is_empty()).then_some(Self(passphrase))
    }

    pub(super) fn identity(&self) -> Identity {
        let mut identity = Identity::new(self.0.clone());
        identity.set_max_work_factor(WORK_FACTOR_MAX);
        identity
    }
}

/// A decrypted snapshot.
pub type DecryptedReader<R> = StreamReader<R>;

/// Returns a writer that encrypts to `output`. Call its `finish`, or the file counts as truncated.
///
/// # Errors
/// If `output` fails.
pub fn seal<W: Write>(
    passphrase: &Passphrase,
    work_factor: u8,
    output: W,
) -> std::io::Result<StreamWriter<W>> {
    let mut recipient = Recipient::new(passphrase.0.clone());
    recipient.set_work_factor(work_factor);
    let encryptor = Encryptor::with_recipients(std::iter::once(&recipient as _));
    encryptor.map_err(std::io::Error::other)?.wrap_output(output)
}

/// Reads the header of an encrypted file, and returns a reader of its content.
///
/// # Errors
/// If the file is not encrypted by [`seal`], or the passphrase is wrong.
pub fn open<R: BufRead>(passphrase: &Passphrase, input: R) -> Result<DecryptedReader<R>, SnapshotError> {
    open_as(&passphrase.identity(), input)
}

pub(super) fn open_as<R: BufRead>(
    identity: &Identity,
    mut input: R,
) -> Result<DecryptedReader<R>, SnapshotError> {
    check_header(input.fill_buf().map_err(SnapshotError::Io)?)?;
    let decryptor = Decryptor::new_buffered(input).map_err(decrypt_error)?;
    if !decryptor.is_scrypt() {
        return Err(SnapshotError::Foreign);
    }
    decryptor.decrypt(std::iter::once(identity as _)).map_err(decrypt_error)
}

/// Requires the whole header in the reader's buffer. `age` would search for its end in a file of
/// any length.
fn check_header(buffered: &[u8]) -> Result<(), SnapshotError> {
    let compared = buffered.len().min(FIRST_LINE.len());
    if buffered.is_empty() || buffered[..compared] != FIRST_LINE[..compared] {
        return Err(SnapshotError::Foreign);
    }
    let mut lines = buffered.split_inclusive(|byte| *byte == b'\n');
    match lines.any(|line| line.starts_with(LAST_LINE) && line.ends_with(b"\n")) {
        true => Ok(()),
        false => Err(SnapshotError::Damaged("its header has no end".to_owned())),
    }
}

fn decrypt_error(error: DecryptError) -> SnapshotError {
    match error {
        DecryptError::DecryptionFailed | DecryptError::NoMatchingKeys | DecryptError::KeyDecryptionFailed => {
            SnapshotError::Passphrase
        }
        DecryptError::InvalidHeader | DecryptError::UnknownFormat => SnapshotError::Foreign,
        DecryptError::Io(error) => SnapshotError::reading(error),
        other => SnapshotError::Damaged(other.to_string()),
    }
}

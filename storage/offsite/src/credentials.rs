//! The keys of a bucket and its server, from the files in which people save them.

use std::collections::BTreeMap;
use std::fmt;

const FILE_BYTES_MAX: usize = 64 << 10;
/// Session tokens have a few kilobytes.
const VALUE_BYTES_MAX: usize = 8 << 10;
/// The names of AWS's tools, the strongest first. They must match exactly, since an env file may
/// have an `ENDPOINT` or a `REGION` of some other service.
const ENDPOINT_NAMES: [&str; 3] = ["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "endpoint_url"];
const REGION_NAMES: [&str; 3] = ["AWS_REGION", "AWS_DEFAULT_REGION", "region"];

/// What is needed to log in to a bucket, and to trust its server.
#[derive(Clone, PartialEq, Eq)]
pub struct Credentials {
    pub access_key: String,
    pub secret_key: String,
    pub token: Option<String>,
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credentials").finish_non_exhaustive()
    }
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Field {
    Access,
    Secret,
    Token,
}

/// Which names stand for keys.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Names {
    Aws,
    /// Also those of other providers. An env file may have a `KEY_ID` of some other service, so
    /// they count only if AWS's names give no keys.
    Any,
}

impl Names {
    fn of(lines: &[&str]) -> Self {
        if Credentials::read(lines, Self::Aws).is_ok() { Self::Aws } else { Self::Any }
    }
}

impl Field {
    fn named(name: &str, names: Names) -> Option<Self> {
        let name =
            without_keyword(name).replace(|c: char| !c.is_ascii_alphanumeric(), "").to_ascii_lowercase();
        match name.strip_prefix("aws").unwrap_or(&name) {
            "accesskeyid" | "accesskey" => Some(Self::Access),
            "secretaccesskey" | "secretkey" => Some(Self::Secret),
            "sessiontoken" | "securitytoken" => Some(Self::Token),
            _ if names == Names::Aws => None,
            "s3accesskeyid" | "s3accesskey" | "keyid" | "applicationkeyid" => Some(Self::Access),
            "s3secretaccesskey" | "s3secretkey" | "applicationkey" => Some(Self::Secret),
            _ => None,
        }
    }

    fn shown(self) -> &'static str {
        match self {
            Self::Access => "access key",
            Self::Secret => "secret key",
            Self::Token => "session token",
        }
    }
}

type Profile<'a> = Vec<(Field, &'a str)>;

/// A line such as `name = value`.
struct Setting<'a> {
    name: &'a str,
    value: &'a str,
}

/// What a credentials file says about the server of its keys.
#[derive(Default)]
pub(crate) struct Server {
    pub(crate) endpoint: Option<String>,
    pub(crate) region: Option<String>,
}

impl Server {
    /// Reads the profile that [`Credentials::parse`] takes.
    pub(crate) fn parse(file: &[u8]) -> Result<Self, String> {
        let text = decoded(file)?;
        let lines = lines_of(&text);
        let settings = settings_beside_keys(&lines, Names::of(&lines))?;
        let value_of = |name: &str| {
            let last = settings.iter().rfind(|setting| setting.name == name)?;
            (!last.value.is_empty()).then(|| last.value.to_owned())
        };

        let is_rclone = value_of("type").as_deref() == Some("s3");
        let endpoint =
            if is_rclone { value_of("endpoint") } else { ENDPOINT_NAMES.into_iter().find_map(value_of) };
        // The region in a profile for Amazon is a default for all services, and not the bucket's.
        if !is_rclone && endpoint.is_none() {
            return Ok(Self::default());
        }
        Ok(Self { endpoint: endpoint.map(with_scheme), region: REGION_NAMES.into_iter().find_map(value_of) })
    }
}

/// rclone's endpoints may lack the scheme.
fn with_scheme(endpoint: String) -> String {
    if endpoint.contains("://") { endpoint } else { format!("https://{endpoint}") }
}

impl Credentials {
    /// What to tell a user who gives these credentials to a fleet.
    pub fn expiry_warning(&self) -> Option<String> {
        let warning = "the credentials have a session token, so they expire and backups then stop; \
                       run `longshore target add` with a permanent access key";
        self.token.is_some().then(|| warning.to_owned())
    }

    /// Reads AWS's ini, CSV and JSON files, env files, `rclone.conf` and `KEY:SECRET`. Of several
    /// profiles it takes `default`.
    ///
    /// # Errors
    /// Names the cause, and quotes nothing from the file.
    pub fn parse(file: &[u8]) -> Result<Self, String> {
        let text = decoded(file)?;
        let lines = lines_of(&text);
        Self::read(&lines, Names::of(&lines))
    }

    fn read(lines: &[&str], names: Names) -> Result<Self, String> {
        let settings = settings_beside_keys(lines, names)?;
        let mut profile: Profile<'_> = settings
            .iter()
            .filter_map(|setting| Some((Field::named(setting.name, names)?, setting.value)))
            .collect();
        if profile.is_empty() {
            profile = table(lines, names);
        }
        if let ([], [line]) = (&profile[..], lines)
            && let Some((access, secret)) = line.split_once(':')
        {
            profile = vec![(Field::Access, access.trim()), (Field::Secret, secret.trim())];
        }
        let needed = |field: Field| {
            value(&profile, field)?.ok_or_else(|| {
                format!(
                    "the credentials file has no {}; write two lines, AWS_ACCESS_KEY_ID=... and AWS_SECRET_ACCESS_KEY=...",
                    field.shown()
                )
            })
        };
        Ok(Self {
            access_key: needed(Field::Access)?,
            secret_key: needed(Field::Secret)?,
            token: value(&profile, Field::Token)?,
        })
    }
}

/// PowerShell writes UTF-16, and Notepad a byte order mark.
fn decoded(file: &[u8]) -> Result<String, String> {
    if file.len() > FILE_BYTES_MAX {
        return Err("the credentials file is larger than 64 KiB".into());
    }
    let wide = |unit: fn([u8; 2]) -> u16| {
        String::from_utf16(&Vec::from_iter(file.as_chunks().0.iter().map(|pair| unit(*pair)))).ok()
    };
    let text = match file {
        [0xff, 0xfe, ..] | [_, 0, ..] => wide(u16::from_le_bytes),
        [0xfe, 0xff, ..] | [0, ..] => wide(u16::from_be_bytes),
        _ => String::from_utf8(file.to_vec()).ok(),
    };
    let text = text.ok_or("the credentials file is not text in UTF-8 or UTF-16")?;
    if text.contains("RCLONE_ENCRYPT_V") {
        return Err(
            "the credentials file is encrypted; save the output of `rclone config show REMOTE`".into()
        );
    }
    Ok(text.trim_start_matches('\u{feff}').to_owned())
}

/// Without comments and empty lines. Each member of a JSON object counts as a line.
fn lines_of(text: &str) -> Vec<&str> {
    let separators: &[char] =
        if text.trim_start().starts_with('{') { &['{', '}', ','] } else { &['\n', '\r'] };
    let lines = text.split(separators).map(str::trim);
    lines.filter(|line| !line.is_empty() && !line.starts_with(['#', ';'])).collect()
}

/// Removes what shells put before the name of a variable.
fn without_keyword(name: &str) -> &str {
    let name = name.trim();
    let after = |word: &str| {
        let (start, rest) = name.split_at_checked(word.len())?;
        start.eq_ignore_ascii_case(word).then_some(rest)
    };
    ["export ", "set ", "$env:"].into_iter().find_map(after).unwrap_or(name).trim()
}

/// The settings of the section that has the keys. Lines before any header form a section too.
fn settings_beside_keys<'a>(lines: &[&'a str], names: Names) -> Result<Vec<Setting<'a>>, String> {
    let mut profiles = BTreeMap::<&str, Vec<Setting<'a>>>::new();
    let mut section = "";
    for &line in lines {
        if let Some((name, _)) = line.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
            section = name.trim();
        } else if let Some((name, value)) = without_keyword(line).split_once(['=', ':']) {
            let setting = Setting { name: name.trim(), value: unquoted(value) };
            profiles.entry(section).or_default().push(setting);
        }
    }

    profiles.retain(|_, settings| settings.iter().any(|setting| Field::named(setting.name, names).is_some()));
    match profiles.remove("default") {
        Some(profile) => Ok(profile),
        None if profiles.len() > 1 => Err(format!(
            "the credentials file has {} profiles with keys, and none is [default]; copy one to a file of its own",
            profiles.len()
        )),
        None => Ok(profiles.into_values().next().unwrap_or_default()),
    }
}

/// Removes quotes, and a comment after the value.
fn unquoted(value: &str) -> &str {
    let value = value.trim();
    let quoted = ['"', '\''].iter().find_map(|quote| value.strip_prefix(*quote)?.split_once(*quote));
    let commented = || [" #", "\t#", " ;"].iter().find_map(|mark| value.split_once(mark));
    quoted.or_else(commented).map_or(value, |(value, _)| value.trim())
}

/// CSV with a header.
fn table<'a>(lines: &[&'a str], names: Names) -> Profile<'a> {
    let Some((header, rows)) = lines.split_first() else { return Vec::new() };
    // Excel writes semicolons where numbers have a decimal comma.
    let separator = if header.contains(',') { ',' } else { ';' };
    let cells = |line: &'a str| {
        let mut is_quoted = false;
        line.split(move |c| {
            is_quoted ^= c == '"';
            c == separator && !is_quoted
        })
    };
    let pairs = rows.iter().flat_map(|row| cells(header).zip(cells(row)));
    pairs.filter_map(|(name, value)| Some((Field::named(name, names)?, unquoted(value)))).collect()
}

fn value(profile: &Profile<'_>, field: Field) -> Result<Option<String>, String> {
    let mut values = profile.iter().filter(|it| it.0 == field && !it.1.is_empty()).map(|it| it.1);
    let Some(value) = values.next() else { return Ok(None) };
    let fault = if values.any(|other| other != value) {
        "is given twice, with different values; keep one"
    } else if value.starts_with("${") || value.starts_with("$(") {
        "is a shell expression; write the value itself"
    } else if value.len() > VALUE_BYTES_MAX || !value.bytes().all(|it| it.is_ascii_graphic() && it != b'"') {
        "is too long, or has spaces, quotes or characters outside ASCII; copy it again"
    } else {
        return Ok(Some(value.to_owned()));
    };
    Err(format!("the {} in the credentials file {fault}", field.shown()))
}

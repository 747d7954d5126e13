//! Host names, subnets and files of htpasswd, as users write them.

use std::collections::BTreeMap;
use std::net::IpAddr;

/// No public authority signs for names below these.
pub const LOCAL_ZONES: [&str; 6] = ["internal", "home.arpa", "lan", "local", "localhost", "test"];

/// A higher cost takes seconds for each wrong password.
const BCRYPT_COST_MAX: u8 = 14;

/// In lower case, and without a dot at its end.
///
/// # Errors
/// A sentence for the user.
pub fn domain_name(text: &str) -> Result<String, String> {
    let name = text.trim().trim_end_matches('.').to_ascii_lowercase();
    let base = name.strip_prefix("*.").unwrap_or(&name);
    let is_label = |it: &str| {
        (1..=63).contains(&it.len())
            && it.trim_matches('-') == it
            && it.bytes().all(|it| it.is_ascii_alphanumeric() || it == b'-')
    };
    let why = match () {
        () if base.parse::<IpAddr>().is_ok() => {
            "is an address; write a name such as shop.example.com or shop.internal"
        }
        () if name.contains(['/', ':']) => "is not only a name; leave out scheme, port and path",
        () if !name.is_ascii() => "has letters outside ASCII; write its form with xn--",
        () if name.len() > 253 || !base.split('.').all(is_label) => {
            "is not one name such as shop.example.com or *.example.com"
        }
        () if !base.contains('.') && name != "localhost" => {
            "has too few parts; write a name such as shop.example.com or shop.internal"
        }
        () => return Ok(name),
    };
    Err(format!("{:?} {why}", &text[..text.floor_char_boundary(80)]))
}

/// See [`LOCAL_ZONES`].
pub fn is_local(name: &str) -> bool {
    LOCAL_ZONES
        .iter()
        .any(|zone| name.strip_suffix(zone).is_some_and(|rest| rest.is_empty() || rest.ends_with('.')))
}

/// The wildcard that stands for this name.
pub fn wildcard_of(name: &str) -> String {
    format!("*.{}", name.split_once('.').unwrap_or_default().1)
}

/// # Errors
/// A sentence, if one is neither an address nor in CIDR notation.
pub fn check_subnets(items: &[String]) -> Result<(), String> {
    let is_subnet = |text: &&String| {
        let (ip, bits) = text.split_once('/').unwrap_or((text, "0"));
        let bits_max = ip.parse::<IpAddr>().map(|ip| if ip.is_ipv4() { 32 } else { 128 });
        bits_max.is_ok_and(|most| bits.parse::<u8>().is_ok_and(|bits| bits <= most))
    };
    items.iter().find(|text| !is_subnet(text)).map_or(Ok(()), |text| {
        Err(format!("{text:?} is not an address such as 10.0.0.9, or a subnet such as 10.0.0.0/24"))
    })
}

/// The bits of its network, from the left, and how many they are.
fn network_of(subnet: &str) -> Option<(IpAddr, u128, u32)> {
    let (ip, length) = subnet.split_once('/').unwrap_or((subnet, "128"));
    let ip: IpAddr = ip.parse().ok()?;
    let bits = match ip {
        IpAddr::V4(ip) => u128::from(ip.to_bits()) << 96,
        IpAddr::V6(ip) => ip.to_bits(),
    };
    Some((ip, bits, length.parse().ok().filter(|length| *length <= 128)?))
}

/// Whether `outer` has all addresses of `inner`. Both are in CIDR notation.
pub fn covers_subnet(outer: &str, inner: &str) -> bool {
    let Some(((outer_ip, outer, length), (inner_ip, inner, inner_length))) =
        network_of(outer).zip(network_of(inner))
    else {
        return false;
    };
    outer_ip.is_ipv4() == inner_ip.is_ipv4()
        && length <= inner_length
        && (outer ^ inner).leading_zeros() >= length
}

/// Whether an item of `--trust` is `PROJECT/SERVICE`, and no subnet.
pub fn is_service_name(text: &str) -> bool {
    text.split_once('/').is_some_and(|(project, service)| {
        let is_address = project.contains(':') || project.bytes().all(|it| it.is_ascii_digit() || it == b'.');
        !is_address && !service.is_empty()
    })
}

fn is_bcrypt(hash: &str) -> bool {
    let ["", "2a" | "2b" | "2y", cost, rest] = Vec::from_iter(hash.split('$'))[..] else { return false };
    rest.len() == 53 && cost.parse().is_ok_and(|cost| (4..=BCRYPT_COST_MAX).contains(&cost))
}

/// The hash of each user.
///
/// # Errors
/// A part of a sentence, which quotes nothing of the file.
pub fn read_logins(file: &[u8]) -> Result<BTreeMap<String, String>, String> {
    let text = str::from_utf8(file)
        .ok()
        .filter(|it| !it.contains('\0'))
        .ok_or("it is not in UTF-8")?
        .trim_start_matches('\u{feff}')
        .replace("\r\n", "\n");
    let lines = (1..)
        .zip(text.split(['\n', '\r']).map(str::trim))
        .filter(|(_, it)| !it.is_empty() && !it.starts_with('#'));
    let login = |(number, line): (u32, &str)| match line.split_once(':') {
        Some((user, hash)) if is_bcrypt(hash) => Ok((user.to_owned(), hash.to_owned())),
        _ => Err(format!(
            "line {number}: expected USER:HASH, with a bcrypt hash of cost {BCRYPT_COST_MAX} or less"
        )),
    };
    let all: BTreeMap<String, String> = lines.map(login).collect::<Result<_, _>>()?;
    if all.is_empty() { Err("it has no user".to_owned()) } else { Ok(all) }
}

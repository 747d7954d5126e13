//! Locations, credentials, keys, markers and XML: examples, and properties for any input.

use proptest::prelude::*;
use proptest::test_runner::{Config, RngSeed};

use super::*;
use crate::layout::{escape, unescape};
use crate::location::Place;
use crate::objects::is_key;
use crate::s3::xml;

const FILES: &[&str] = &[
    "[other]\naws_access_key_id=X\naws_secret_access_key=Y\n\n[default]\n; old\naws_access_key_id = ID\naws_secret_access_key = KEY\n",
    "[profile backup]\nregion = eu\naws_access_key_id = ID # mine\naws_secret_access_key = KEY",
    "# keys\nexport AWS_ACCESS_KEY_ID=\"ID\"\nexport AWS_SECRET_ACCESS_KEY='KEY'\nAWS_SESSION_TOKEN=\n",
    "$env:AWS_ACCESS_KEY_ID = \"ID\"\n$env:AWS_SECRET_ACCESS_KEY = \"KEY\"\n",
    "[drive]\ntype = drive\ntoken = {\"a\":1}\n[s3]\ntype = s3\naccess_key_id = ID\nsecret_access_key = KEY\nendpoint = https://a\n",
    "Access key ID,Secret access key\nID,KEY\n",
    "User name,Password,Access key ID,Secret access key,Console login link\nada,\"a,b\",ID,KEY,https://a\n",
    "{\"AccessKey\": {\n \"AccessKeyId\": \"ID\",\n \"SecretAccessKey\": \"KEY\"}}",
    "ID:KEY\n",
];

/// Files that name the server `HOST` in the region `PLACE`.
const FILES_WITH_SERVER: &[&str] = &[
    "[drive]\ntype = drive\nregion = other\n[nas]\ntype = s3\nendpoint = HOST\nregion = PLACE\nKEYS",
    "[nas]\nKEYS\nregion = PLACE\nendpoint = https://HOST\ntype = s3\n[public]\ntype = s3\nendpoint = other",
    "[other]\nKEYS\nendpoint_url = https://other\n[default]\nKEYS\nendpoint_url = https://HOST # nas\nregion=PLACE",
    "KEYS\nexport AWS_ENDPOINT_URL_S3=\"https://HOST\"\nAWS_ENDPOINT_URL=https://other\nAWS_DEFAULT_REGION=PLACE",
    "KEYS\n$env:AWS_ENDPOINT_URL = 'https://HOST'\n$env:AWS_REGION = 'PLACE'\nAWS_DEFAULT_REGION=other",
];
const KEYS: &str = "access_key_id = ID\nsecret_access_key = hunter2";

const LISTING: &str = "<?xml version=\"1.0\"?>\n<ListBucketResult xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\">\
    <KeyCount>2</KeyCount><Delimiter/><IsTruncated>true</IsTruncated><NextContinuationToken>a+&amp;</NextContinuationToken>\
    <Contents><Key>top/a%3D1</Key><Size>5</Size><LastModified>1970-01-01T00:00:01.500Z</LastModified></Contents>\
    <Contents><Key>top/../b</Key><Size>5</Size><LastModified>1970-01-01T00:00:01Z</LastModified></Contents></ListBucketResult>";

fn at(url: &str, endpoint: Option<&str>) -> Location {
    Location { url: url.to_owned(), endpoint: endpoint.map(str::to_owned), ..Location::default() }
}

#[test]
fn locations_give_the_right_urls_or_are_refused() {
    let base = |location: Location| match location.place() {
        Ok(Place::Bucket(address)) => format!("{}{}", address.bucket.base_url(), address.prefix),
        _ => panic!("{location:?}"),
    };
    assert_eq!(
        base(Location { region: Some("eu-west-1".into()), ..at("s3://b/p/q/", None) }),
        "https://s3.eu-west-1.amazonaws.com/b/p/q/"
    );
    assert_eq!(
        base(Location { virtual_host: true, ..at("s3://b", Some("http://nas:9000")) }),
        "http://b.nas:9000/"
    );
    assert!(at("s3://b", Some("HTTP://nas")).is_unencrypted() && !at("s3://b", None).is_unencrypted());
    assert!(Target::lifecycle_rule(&at("s3://b/prod", None)).contains(r#""Prefix":"prod/""#));
    let urls = [
        "",
        "backups",
        "/",
        "/a/../b",
        "s3://",
        "s3://b/../c",
        "s3://b//c",
        "s3://id:hunter2@b",
        "https://id:hunter2@nas/b",
    ];
    let endpoints = ["nas:9000", "ftp://nas", "https://id:hunter2@nas", "https://nas/?hunter2"];
    let others = [
        at("/mnt/b", Some("https://nas")),
        Location { virtual_host: true, ..at("s3://b", Some("http://127.0.0.1")) },
        Location { region: Some("a.example/".into()), ..at("s3://b", None) },
        Location { ca_pem: Some("hunter2".into()), ..at("s3://b", None) },
    ];
    for location in urls
        .map(|it| at(it, None))
        .into_iter()
        .chain(endpoints.map(|it| at("s3://b", Some(it))))
        .chain(others)
    {
        assert!(location.check().is_err_and(|text| !text.contains("hunter2")), "{location:?}");
    }
}

#[test]
fn credentials_are_read_as_other_providers_and_shells_write_them() {
    for file in [
        "$Env:AWS_ACCESS_KEY_ID=\"a\"\n$Env:AWS_SECRET_ACCESS_KEY=\"b\"",
        "SET AWS_ACCESS_KEY_ID=a\r\nSET AWS_SECRET_ACCESS_KEY=b",
        "S3_ACCESS_KEY=a\nS3_SECRET_KEY=b",
        "keyID: a\nkeyName: backups\napplicationKey: b",
        "Key name: backups\nKey ID: a\nSecret key: b",
        "Access key ID;Secret access key\na;b",
        "KEY_ID=other\nS3_SECRET_KEY=other\nAWS_ACCESS_KEY_ID=a\nAWS_SECRET_ACCESS_KEY=b",
    ] {
        let expected = Credentials { access_key: "a".into(), secret_key: "b".into(), token: None };
        assert_eq!(Credentials::parse(file.as_bytes()), Ok(expected), "{file}");
    }
}

#[test]
fn bad_credentials_files_name_the_cause() {
    for (file, cause) in [
        ("", "no access key"),
        ("hunter2", "no access key"),
        ("AWS_ACCESS_KEY_ID=hunter2", "no secret key"),
        ("[a]\naccess_key=hunter2\n[b]\naccess_key=hunter2", "2 profiles"),
        ("access_key=a\nsecret_key=hunter2\nsecret_key=b", "twice"),
        ("access_key=a\nsecret_key=\"hunter2", "quotes"),
        ("access_key=a\nsecret_key=${hunter2}", "shell"),
        ("RCLONE_ENCRYPT_V0:\nhunter2", "encrypted"),
    ] {
        let error = Credentials::parse(file.as_bytes()).unwrap_err();
        assert!(error.contains(cause) && !error.contains("hunter2"), "{file}: {error}");
    }
    let credentials =
        Credentials::parse(b"access_key=a\nsecret_key=hunter2\naws_session_token=hunter2==").unwrap();
    assert!(
        credentials.token.as_deref() == Some("hunter2==") && !format!("{credentials:?}").contains("hunter2")
    );
}

fn in_region(region: &str, location: Location) -> Location {
    Location { region: Some(region.to_owned()), ..location }
}

fn completed(location: &Location, file: &str) -> Result<Location, String> {
    location.clone().with_server_of(file.replace("KEYS", KEYS).as_bytes())
}

#[test]
fn a_file_changes_no_location_that_works_without_it() {
    let bucket = at("s3://b", None);
    for file in [
        "[default]\nKEYS\nregion = eu-west-1",
        "KEYS\nAWS_REGION=eu-west-1\nENDPOINT=https://shop\nENDPOINT_URL=https://shop\nAWS_ENDPOINT_URL=",
        "[default]\nendpoint_url = https://other\n[backup]\nKEYS",
        "[amazon]\ntype = s3\nKEYS\nendpoint =",
    ] {
        assert_eq!(completed(&bucket, file), Ok(bucket.clone()), "{file}");
    }

    let amazon = "[amazon]\ntype = s3\nKEYS\nendpoint = s3.eu-west-1.amazonaws.com";
    let in_ohio = in_region("us-east-2", bucket);
    assert_eq!(completed(&in_ohio, amazon), Ok(in_ohio));
}

#[test]
fn rclones_region_counts_without_an_endpoint_and_a_bad_server_is_refused() {
    let bucket = at("s3://b", None);
    let found = completed(&bucket, "[amazon]\ntype = s3\nKEYS\nregion = eu-west-1");
    assert_eq!(found, Ok(in_region("eu-west-1", bucket.clone())));

    for line in ["endpoint = id:hunter2@nas", "endpoint = ftp://nas", "region = hunter2.example/"] {
        let error = completed(&bucket, &format!("[nas]\ntype = s3\nKEYS\n{line}")).unwrap_err();
        assert!(error.contains("credentials file") && !error.contains("hunter2"), "{line}: {error}");
    }
}

#[test]
fn only_a_session_token_gets_a_warning() {
    let warning = |file: &str| Credentials::parse(file.as_bytes()).unwrap().expiry_warning();
    assert!(warning("access_key=a\nsecret_key=b\nsession_token=c").is_some());
    assert!(FILES.iter().all(|file| warning(file).is_none()));
}

#[test]
fn only_a_whole_listing_counts() {
    let parse = |text: &str| xml::page(text.as_bytes(), "top/", Listing::default());
    let entry =
        Entry { key: "a=1".into(), bytes: 5, written_unix_ms: 1500, version: None, is_archived: false };
    assert_eq!(parse(LISTING), Ok(Page { entries: vec![entry], folders: vec![], next: Some("a+&".into()) }));
    assert!((0..LISTING.len()).all(|len| parse(&LISTING[..len]).is_err()));
    for (from, to) in [
        ("IsTruncated", "X"),
        ("NextContinuationToken", "X"),
        ("Size", "X"),
        (">2<", ">3<"),
        ("ListBucketResult", "html"),
    ] {
        assert!(parse(&LISTING.replace(from, to)).is_err(), "{from}");
    }
    assert!(parse(&"<a>".repeat(100_000)).is_err());
}

/// One of `texts`, with a few bytes replaced.
fn mangled(texts: &'static [&'static str]) -> impl Strategy<Value = Vec<u8>> {
    let byte = prop_oneof![any::<u8>(), prop::sample::select(&b"<>/\"'=:,.[]\n"[..])];
    (prop::sample::select(texts), prop::collection::vec((any::<usize>(), byte), 0..4)).prop_map(
        |(text, changes)| {
            let mut bytes = text.as_bytes().to_vec();
            changes.into_iter().for_each(|(at, byte)| bytes[at % text.len()] = byte);
            bytes
        },
    )
}

fn config() -> Config {
    let config = Config { failure_persistence: None, ..Config::default() };
    if config.rng_seed == RngSeed::Random { Config { rng_seed: RngSeed::Fixed(1), ..config } } else { config }
}

proptest! {
    #![proptest_config(config())]

    #[test]
    fn credentials_are_read_in_every_form(
        file in prop::sample::select(FILES), secret in "[a-zA-Z0-9/+]{8,40}=?", is_crlf: bool, has_mark: bool, encoding in 0..3,
    ) {
        let end = file.rfind("KEY").unwrap();
        let (before, after) = (&file[..end], &file[end + 3..]);
        let text = format!("{}{before}{secret}{after}", if has_mark { "\u{feff}" } else { "" });
        let text = text.replace('\n', if is_crlf { "\r\n" } else { "\n" });
        let bytes = match encoding {
            0 => text.into_bytes(),
            1 => text.encode_utf16().flat_map(u16::to_le_bytes).collect(),
            _ => text.encode_utf16().flat_map(u16::to_be_bytes).collect(),
        };
        let expected = Credentials { access_key: "ID".into(), secret_key: secret, token: None };
        prop_assert_eq!(Credentials::parse(&bytes), Ok(expected));
    }

    #[test]
    fn a_file_names_the_server_unless_options_do(
        file in prop::sample::select(FILES_WITH_SERVER),
        host in "[a-w]{1,9}[.]example(:[1-9][0-9]{2,3})?",
        region in "[a-z]{2}-[a-z0-9]{1,9}",
        is_crlf: bool,
    ) {
        let file = file.replace("HOST", &host).replace("PLACE", &region);
        let file = file.replace('\n', if is_crlf { "\r\n" } else { "\n" });
        let bucket = at("s3://b", None);
        let at_host = at("s3://b", Some(&format!("https://{host}")));

        prop_assert_eq!(completed(&bucket, &file), Ok(in_region(&region, at_host.clone())));
        prop_assert_eq!(completed(&in_region("given", bucket), &file), Ok(in_region("given", at_host)));
        for complete in [at("s3://b", Some("http://given")), at("/mnt/b", None)] {
            prop_assert_eq!(completed(&complete, &file), Ok(complete.clone()));
        }
    }

    #[test]
    fn a_damaged_file_gives_a_valid_location_or_an_error(file in mangled(FILES_WITH_SERVER)) {
        match completed(&at("s3://b", None), &String::from_utf8_lossy(&file)) {
            Ok(location) => prop_assert_eq!(location.check(), Ok(())),
            Err(error) => prop_assert!(!error.contains("hunter2")),
        }
    }

    #[test]
    fn parsers_survive_damage(file in mangled(FILES), listing in mangled(&[LISTING]), versions: bool) {
        let _ = (Credentials::parse(&file), xml::error(&listing), xml::retention(&listing));
        let page = xml::page(&listing, "top/", Listing { versions, ..Listing::default() });
        prop_assert!(page.unwrap_or_default().entries.iter().all(|it| is_key(&it.key)));
    }

    #[test]
    fn keys_stay_in_the_bucket(url in mangled(&["s3://bucket/a/b"]), endpoint in mangled(&["https://nas:1/s3"]), virtual_host: bool) {
        let location = at(&String::from_utf8_lossy(&url), Some(&String::from_utf8_lossy(&endpoint)));
        if let Ok(Place::Bucket(address)) = (Location { virtual_host, ..location }).place() {
            let url = address.bucket.object_url(&format!("{}key", address.prefix));
            prop_assert!(url.as_str().starts_with(address.bucket.base_url().as_str()) && url.path().ends_with("/key"));
        }
    }

    #[test]
    fn names_are_safe_keys_and_come_back(session in "[ -~]{1,65}", unix_ms: u64, id in ".{0,16}", other in "[a-c0-3=A%]{0,6}") {
        let (keys, name) = (WRITER.session(&session), PointName { unix_ms, id });
        let key = keys.point(&name);
        prop_assert!(is_key(&key) && key == key.to_lowercase() && key.split('/').count() == 5);
        prop_assert_eq!((keys.point_of(&key), unescape(&escape(&session))), (Some(name), Some(session)));
        prop_assert!(unescape(&other).is_none_or(|name| escape(&name) == other));
    }

    #[test]
    fn markers_and_indexes_come_back_or_are_damaged(id: [u8; 8], fleet: [u8; 16], began_unix_ms: u64, at: usize, bit in 0..8u8) {
        let (writer, parts) = (WriterInfo { id: WriterId(id), fleet, began_unix_ms }, [pack(began_unix_ms).info]);
        let (mut marker, mut index) = (writer.encode().into_bytes(), encode_index(&parts).into_bytes());
        prop_assert_eq!((WriterInfo::decode(writer.id, &marker), decode_index(&index)), (Ok(writer), Ok(parts.to_vec())));
        for bytes in [&mut marker[..], &mut index[..]] {
            bytes[at % bytes.len()] ^= 1u8 << bit;
        }
        let kinds = [kind(WriterInfo::decode(writer.id, &marker)), kind(decode_index(&index))];
        prop_assert_eq!(kinds, [Some(ErrorKind::Damaged); 2]);
    }
}

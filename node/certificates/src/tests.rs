//! Files as people have them, the limits of the local authority, and what pebble cannot answer.

use std::sync::Arc;
use std::time::Duration;

use http_body_util::Full;
use hyper::{Request, Response};
use longshore_core::Runtime;
use rustls::client::danger::ServerCertVerifier;
use serde_json::json;

use crate::port::*;
use crate::tls::{Loaded, Tls};
use crate::{Acme, files};

fn signed(name: &str) -> (Checked, Checked) {
    let root = Acme::default().new_root(&["localhost", "test"]).unwrap();
    (Acme::default().sign((&root.chain, &root.key), name).unwrap(), root)
}

#[test]
fn files_are_read_in_any_order_and_form_and_the_key_stays_out_of_the_chain() {
    let (leaf, root) = signed("Shop.test");
    let clean = format!("{}{}", leaf.chain, root.chain);
    let all = format!("Bag Attributes\n{}{}{}", root.chain.trim(), leaf.chain, *leaf.key.0);
    for text in
        [all.replace('\n', "\r\n"), all.replace('\n', " \n  "), format!("\u{feff}{clean}{}", *leaf.key.0)]
    {
        let read = files::check(&text, &text.clone().into()).unwrap();
        assert_eq!(
            (&read.chain, &read.names[..], &read.key.0),
            (&clean, &["shop.test".to_owned()][..], &leaf.key.0)
        );
    }
    assert_eq!(files::check(&leaf.chain, &root.key).unwrap_err(), "the certificate does not match the key");
    assert!(
        files::check(&leaf.chain, &leaf.key.0.replace("PRIVATE", "ENCRYPTED PRIVATE").into())
            .unwrap_err()
            .contains("passphrase")
    );
}

#[test]
fn renewal_wins_over_the_old_certificate_in_its_file() {
    let key = rcgen::KeyPair::generate().unwrap();
    let valid_until = |year| {
        let mut params = rcgen::CertificateParams::new(["shop.test".to_owned()]).unwrap();
        params.not_after = rcgen::date_time_ymd(year, 1, 1);
        files::to_pem("CERTIFICATE", params.self_signed(&key).unwrap().der())
    };
    let (old, new) = (valid_until(2040), valid_until(2041));
    let issuer = signed("other.test").1.chain;
    let key = files::to_pem("PRIVATE KEY", &key.serialize_der()).into();
    for file in [format!("{old}{issuer}{new}{issuer}"), format!("{new}{issuer}{old}{issuer}")] {
        assert_eq!(files::check(&file, &key).unwrap().chain, format!("{new}{issuer}"));
    }
}

#[test]
fn local_authority_cannot_sign_for_public_names_or_addresses() {
    for (name, is_trusted) in [("shop.test", true), ("bank.example", false), ("192.0.2.1", false)] {
        let ((leaf, root), mut roots) = (signed(name), rustls::RootCertStore::empty());
        roots.add_parsable_certificates(files::certificates(&root.chain).unwrap());
        let crypto = Arc::new(rustls::crypto::ring::default_provider());
        let client = rustls::client::WebPkiServerVerifier::builder_with_provider(roots.into(), crypto)
            .build()
            .unwrap();
        let (leaf, now) = (&files::certificates(&leaf.chain).unwrap()[0], rustls::pki_types::UnixTime::now());
        assert_eq!(
            client.verify_server_cert(leaf, &[], &name.try_into().unwrap(), &[], now).is_ok(),
            is_trusted,
            "{name}"
        );
    }
}

#[tokio::test]
async fn rate_limits_and_renewal_windows_are_read() {
    let ((leaf, root), tls) = (signed("localhost"), Arc::new(Tls::new().unwrap()));
    tls.set_certificates(
        [("localhost".to_owned(), Loaded::parse(&(leaf.chain.clone() + &leaf.key.0)).unwrap())].into(),
    );
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let url = move |path: &str| format!("https://localhost:{port}/{path}");
    let reply = move |request: Request<_>| {
        let (status, body) = match request.uri().path() {
            "/" => (
                200,
                json!({"newNonce": url("n"), "newAccount": url("a"), "newOrder": url("o"), "renewalInfo": url("r")}),
            ),
            "/o" => (429, json!({"detail": "too many"})),
            _ => (
                200,
                json!({"suggestedWindow": {"start": "1970-01-01T00:00:01Z", "end": "1970-01-01T00:00:02Z"}}),
            ),
        };
        let reply =
            Response::builder().status(status).header("replay-nonce", "n").header("retry-after", "7200");
        std::future::ready(reply.body(Full::<bytes::Bytes>::from(body.to_string())))
    };
    Runtime::run_task("authority", async move {
        while let Ok((stream, _)) = listener.accept().await {
            let Ok((stream, _)) = tls.accept(stream).await else { continue };
            let server = hyper::server::conn::http1::Builder::new();
            drop(Runtime::spawn(
                server.serve_connection(
                    hyper_util::rt::TokioIo::new(stream),
                    hyper::service::service_fn(reply),
                ),
            ));
        }
    });
    let (acme, login) = (
        Acme::default(),
        Login {
            directory: url(""),
            roots: root.chain,
            key: root.key,
            account: url("a/1"),
            email: String::new(),
        },
    );
    let limited =
        AcmeError::Limited("the authority asks to wait: too many".to_owned(), Duration::from_hours(2));
    assert_eq!(acme.order(&login, "shop.example", Some(&leaf.chain)).await, Err(limited));
    assert_eq!(acme.renewal_window(&login, &leaf.chain).await.unwrap().0, 1_000..2_000);
    let stranger = acme.register(&Login { roots: signed("a.test").1.chain, ..login }, None).await;
    assert!(
        matches!(&stranger, Err(AcmeError::Passing(why)) if why.contains("UnknownIssuer")),
        "{stranger:?}"
    );
}

proptest::proptest! {
    #![proptest_config(proptest::test_runner::Config {
        rng_seed: proptest::test_runner::RngSeed::Fixed(47),
        failure_persistence: None,
        ..Default::default()
    })]

    #[test]
    fn damaged_file_is_refused_or_can_be_served(at in 0..700_usize, text in "[A-D\n =-]{0,4}") {
        let (leaf, _) = signed("shop.test");
        let mut file = leaf.chain + &leaf.key.0;
        file.replace_range(at..at + 4, &text);
        if let Ok(read) = files::check(&file, &file.clone().into()) {
            assert!(Loaded::parse(&(read.chain + &read.key.0)).is_some());
        }
    }
}

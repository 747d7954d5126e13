//! The client against small servers on loopback.

use std::sync::Arc;

use bytes::Bytes;
use http_body_util::Empty;
use hyper::Request;
use hyper_util::client::proxy::matcher::Matcher;
use longshore_core::Runtime;
use rustls::pki_types::PrivateKeyDer;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpListener;

use crate::{Client, Error, ErrorKind, Trust, read_start, retries};

const NAME: &str = "bucket.invalid";

async fn read_head(stream: &mut (impl AsyncRead + Unpin)) -> String {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(stream.read_u8().await.unwrap());
    }
    String::from_utf8(head).unwrap().to_lowercase()
}

async fn answer(mut stream: impl AsyncWrite + Unpin, text: &str) {
    let reply = format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{text}", text.len());
    stream.write_all(reply.as_bytes()).await.unwrap();
    stream.shutdown().await.unwrap();
}

/// A proxy that plays the server too, with TLS 1.2 only. It answers with the heads that it has got.
/// Returns its address, and the server's certificate.
async fn proxy() -> (String, String) {
    let signed = rcgen::generate_simple_self_signed([NAME.to_owned()]).unwrap();
    let key = PrivateKeyDer::Pkcs8(signed.signing_key.serialize_der().into());
    let config =
        rustls::ServerConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()))
            .with_protocol_versions(&[&rustls::version::TLS12])
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(vec![signed.cert.der().clone()], key);
    let tls = tokio_rustls::TlsAcceptor::from(Arc::new(config.unwrap()));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();

    Runtime::run_task("proxy", async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let head = read_head(&mut stream).await;
            if !head.starts_with("connect ") {
                answer(stream, &head).await;
                continue;
            }
            stream.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await.unwrap();
            let Ok(mut stream) = tls.accept(stream).await else { continue };
            let inner = read_head(&mut stream).await;
            answer(stream, &(head + &inner)).await;
        }
    });
    (address, signed.cert.pem())
}

async fn get(url: &str, proxy: &str, trust: Trust) -> Result<String, Error> {
    let client = Client::with_proxies(trust, Matcher::builder().all(proxy).build()).await?;
    let reply = client.send(Request::get(url).body(Empty::<Bytes>::new()).unwrap()).await?;
    Ok(String::from_utf8(read_start(reply.into_body(), 1_000).await?.into()).unwrap())
}

#[tokio::test]
async fn https_takes_a_tunnel_and_only_the_proxy_gets_its_login() {
    let (address, certificate) = proxy().await;
    let (url, proxy) = (format!("https://{NAME}/a"), format!("http://u:p@{address}"));
    let heads = get(&url, &proxy, Trust::nobody().with(&certificate).unwrap()).await.unwrap();
    let (outer, inner) = heads.split_once("\r\n\r\n").unwrap();
    assert!(outer.starts_with("connect bucket.invalid:443 ") && outer.contains("proxy-authorization"));
    assert!(inner.starts_with("get /a ") && !inner.contains("proxy-authorization"), "{inner}");
    assert_eq!(get(&url, &proxy, Trust::nobody()).await.unwrap_err().kind, ErrorKind::UnknownAuthority);
}

#[tokio::test]
async fn plain_requests_go_to_the_proxy_unless_they_are_for_loopback() {
    let (address, _) = proxy().await;
    let head = get(&format!("http://{NAME}/a"), &format!("u:p@{address}"), Trust::nobody()).await.unwrap();
    assert!(
        head.starts_with("get http://bucket.invalid/a ") && head.contains("proxy-authorization"),
        "{head}"
    );
    let head = get(&format!("http://{address}/a"), "http://127.0.0.1:1", Trust::nobody()).await.unwrap();
    assert!(head.starts_with("get /a ") && head.contains("user-agent: longshore/"), "{head}");
}

#[tokio::test]
async fn errors_name_the_proxy_and_neither_its_login_nor_the_url() {
    for (proxy, kind) in [
        ("http://u:secret@127.0.0.1:1", ErrorKind::Unreachable),
        ("socks5://127.0.0.1:1", ErrorKind::Lasting),
    ] {
        let error = get(&format!("https://{NAME}/secret"), proxy, Trust::nobody()).await.unwrap_err();
        assert!(error.kind == kind && error.text.contains("127.0.0.1:1"), "{error:?}");
        assert!(!error.text.contains("secret"), "{error}");
    }
}

proptest::proptest! {
    #![proptest_config(proptest::test_runner::Config {
        rng_seed: proptest::test_runner::RngSeed::Fixed(78),
        failure_persistence: None,
        ..Default::default()
    })]

    #[test]
    fn retry_after_is_a_number_a_later_date_or_nothing(text in "[0-9]{0,25}|(Sun, 06 Nov )?[ -~]{0,20}") {
        let headers = [(hyper::header::RETRY_AFTER, text.as_str().try_into().unwrap())].into_iter().collect();
        assert_eq!(retries::retry_after(&headers).map(|pause| pause.as_secs()), text.trim().parse().ok());
    }
}

#[tokio::test]
async fn pauses_double_up_to_a_minute_and_obey_the_server() {
    let mut backoff = retries::Backoff::new(std::time::Duration::from_secs(12));
    let mut next = |asked_s| backoff.next_pause(std::time::Duration::from_secs(asked_s)).as_secs();

    assert!((12..15).contains(&next(1)));
    assert!((24..30).contains(&next(0)));
    assert_eq!([next(600), next(0), next(0)], [600, 60, 60]);
}

//! Calls the receivers of notifications over HTTP and HTTPS.

use std::error::Error;

use bytes::Bytes;
use data_encoding::BASE64;
use futures_util::future::BoxFuture;
use http_body_util::Full;
use hyper::{Method, Request, Uri, header};
use hyper_rustls::HttpsConnectorBuilder;
use hyper_util::client::legacy::Client;
use hyper_util::rt::TokioExecutor;
use longshore_core::Runtime;

use crate::ports::{VERSION, WebRequest, Webhooks};

/// See the module's docs.
pub(super) struct HttpWebhooks;

async fn call(WebRequest { url, headers, body }: WebRequest) -> Result<u16, Box<dyn Error + Send + Sync>> {
    let (uri, method): (Uri, _) = (url.parse()?, if body.is_some() { Method::POST } else { Method::GET });
    let mut request =
        Request::builder().method(method).header(header::USER_AGENT, format!("longshore/{VERSION}"));
    if let Some((login, _)) = uri.authority().and_then(|it| it.as_str().rsplit_once('@')) {
        let login = Vec::from_iter(percent_encoding::percent_decode_str(login));
        request = request.header(header::AUTHORIZATION, format!("Basic {}", BASE64.encode(&login)));
    }
    let request = headers.into_iter().fold(request, |request, (name, value)| request.header(name, value));
    let request = request.uri(&uri).body(Full::new(Bytes::from(body.unwrap_or_default())))?;
    let reply = if uri.scheme_str() == Some("https") {
        // Read anew each time, so that an authority which is added to the host counts at once.
        let roots = Runtime::blocking(|| {
            HttpsConnectorBuilder::new()
                .with_provider_and_native_roots(longshore_raft::transport::default_crypto())
        })
        .await?;
        let roots =
            roots.map_err(|_| "this host trusts no authority; install the package ca-certificates")?;
        Client::builder(TokioExecutor::new())
            .build(roots.https_only().enable_http1().build())
            .request(request)
    } else {
        Client::builder(TokioExecutor::new()).build_http().request(request)
    };
    Ok(reply.await?.status().as_u16())
}

impl Webhooks for HttpWebhooks {
    fn call(&self, request: WebRequest) -> BoxFuture<'_, Result<u16, String>> {
        let innermost = |error: &(dyn Error + 'static)| {
            std::iter::successors(Some(error), |it| (*it).source()).last().map(ToString::to_string)
        };
        Box::pin(async move { call(request).await.map_err(|error| innermost(&*error).unwrap_or_default()) })
    }
}

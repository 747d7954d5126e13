//! The answers of the proxy itself.

use bytes::Bytes;
use hyper::StatusCode;
use hyper::header::{self, HeaderValue};

use super::download::Answer;

fn page(status: StatusCode, kind: &'static str, body: Bytes) -> Answer {
    let mut answer = Answer::default();
    *answer.status_mut() = status;
    answer.body_mut().page = body;
    answer.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(kind));
    answer.headers_mut().insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    answer
}

pub(super) fn text(status: StatusCode, text: String) -> Answer {
    page(status, "text/plain; charset=utf-8", text.into())
}

/// `html` may be empty for the usual page.
pub(super) fn unavailable(html: &str) -> Answer {
    let html = if html.is_empty() { include_str!("unavailable.html") } else { html };
    let mut answer =
        page(StatusCode::SERVICE_UNAVAILABLE, "text/html; charset=utf-8", html.to_owned().into());
    answer.headers_mut().insert(header::RETRY_AFTER, HeaderValue::from_static("5"));
    answer
}

pub(super) fn refusal(status: StatusCode) -> Answer {
    if status == StatusCode::SERVICE_UNAVAILABLE {
        return unavailable("");
    }
    let mut answer = text(status, format!("{status}\n"));
    if status == StatusCode::UNAUTHORIZED {
        answer.headers_mut().insert(
            header::WWW_AUTHENTICATE,
            HeaderValue::from_static(r#"Basic realm="restricted", charset="UTF-8""#),
        );
    }
    answer
}

pub(super) fn redirect(to: String) -> Result<Answer, StatusCode> {
    let mut answer = refusal(StatusCode::PERMANENT_REDIRECT);
    answer.headers_mut().insert(header::LOCATION, to.try_into().map_err(|_| StatusCode::BAD_REQUEST)?);
    Ok(answer)
}

//! Names, certificates and requests as text.

use comfy_table::Color;
use longshore_api::types::*;
use longshore_core::Runtime;

use crate::cli::output::printable;
use crate::cli::output::{self, NONE, Text};

fn latency(micros: u64) -> String {
    format!("{:.1} ms", micros as f64 / 1e3)
}

/// `None`: the time has come.
fn from_now(unix_ms: u64) -> Option<String> {
    unix_ms.checked_sub(Runtime::unix_time_ms()).map(|ms| format!("in {}", output::span(ms)))
}

fn floating(view: &IngressSettingsView) -> Option<String> {
    let place = view
        .holder
        .as_ref()
        .map_or("for the first host in its subnet that serves a name".to_owned(), |node| {
            format!("on {node}")
        });
    Some(format!("{}, {place}", view.float.as_ref()?))
}

pub(super) fn settings(view: &IngressSettingsView) -> String {
    let or_none = |text: Option<String>| text.filter(|it| !it.is_empty()).unwrap_or("none".to_owned());
    output::fields(&[
        ("Authority", or_none(view.acme.clone())),
        ("Ports", Vec::from_iter(view.ports.iter().map(u16::to_string)).join(", ")),
        ("Trusted proxies", or_none(Some(view.trust.join(", ")))),
        ("Floating address", or_none(floating(view))),
    ])
}

/// The rest of a line.
pub(super) fn certificate(it: &SiteCertificateView) -> String {
    format!(
        "a certificate for {} from {}, valid until {}\n",
        it.names.join(", "),
        printable(&it.issuer),
        output::time(it.expires_at_ms)
    )
}

pub(super) fn names(view: &IngressView, colour: bool) -> String {
    let row = |it: &DomainView| {
        let expiry =
            it.certificate.as_ref().and_then(|it| from_now(it.expires_at_ms)).unwrap_or(it.tls.clone());
        let next =
            it.next_attempt_at_ms.map_or(NONE.to_owned(), |ms| from_now(ms).unwrap_or("now".to_owned()));
        vec![
            it.name.as_str().into(),
            format!("{}/{}{}", it.project, it.services.join(","), if it.paused { " (paused)" } else { "" })
                .into(),
            it.certificate.as_ref().map_or(NONE.to_owned(), |it| printable(&it.issuer)).into(),
            Text(expiry, (!["valid", "off"].contains(&&*it.tls)).then_some(Color::Red)),
            next.into(),
            it.requests.to_string().into(),
            Text(it.errors.to_string(), (it.errors > 0).then_some(Color::Red)),
            it.latency_us.map_or(NONE.to_owned(), latency).into(),
        ]
    };
    let head = ["NAME", "SERVICE", "ISSUER", "EXPIRES", "NEXT ORDER", "REQ/MIN", "5XX", "LATENCY"];
    let mut text = match view.names.is_empty() {
        true => "no service has a name; give one `x-longshore: {domain: shop.example.com}`\n".to_owned(),
        false => output::table(&head, view.names.iter().map(row).collect(), colour),
    };
    text.extend(
        view.names.iter().filter_map(|it| Some(format!("{}: {}\n", it.name, printable(it.error.as_ref()?)))),
    );
    text.extend(view.certificates.iter().map(|it| format!("a user has added {}", certificate(it))));
    text.extend(floating(&view.settings).map(|it| format!("the floating address is {it}\n")));
    text.extend(
        view.silent
            .first()
            .map(|_| format!("requests through {} are not counted: no answer\n", view.silent.join(", "))),
    );
    text
}

pub(super) fn addresses(all: &[DomainAddressView]) -> String {
    all.iter()
        .map(|it| {
            format!("{}: {}\n", it.address, printable(it.error.as_deref().unwrap_or("this fleet answers")))
        })
        .collect()
}

fn reason(LoggedRequestDetails { reason, container, container_node, .. }: &LoggedRequestDetails) -> String {
    let place = match (container, container_node) {
        (Some(container), Some(node)) => format!(" ({container} on {node})"),
        (None, Some(node)) => format!(" ({node})"),
        (_, None) => String::new(),
    };
    reason.as_ref().map_or(NONE.to_owned(), |text| printable(&format!("{text}{place}")))
}

pub(super) fn requests(log: &AccessLogDetails, colour: bool) -> String {
    let row = |details: &LoggedRequestDetails| {
        let it = &details.request;
        vec![
            output::time(it.at_ms).into(),
            it.node.as_str().into(),
            it.client.as_str().into(),
            Text(it.status.to_string(), (it.status >= 500).then_some(Color::Red)),
            latency(it.latency_us).into(),
            printable(&format!("{} {}{}", it.method, it.host, it.path)).into(),
            reason(details).into(),
        ]
    };
    output::table(
        &["TIME", "THROUGH", "CLIENT", "STATUS", "LATENCY", "REQUEST", "REASON"],
        log.requests.iter().map(row).collect(),
        colour,
    )
}

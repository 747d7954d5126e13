//! Routes, commands and the state, as release 0.19.0 encodes them.

use longshore_core::machine::LogTime;
use longshore_core::{FormatLevel, NodeId};

use super::*;
use crate::access::Grant;
use crate::recorded::{Records, each};

pub(super) fn certificate(name: &str, not_after_ms: u64) -> Certificate {
    let (chain, hash, issuer, directory) = ("c".into(), "h".into(), "i".into(), Some("d".into()));
    Certificate {
        chain,
        sealed_key: vec![1],
        hash,
        names: vec![name.into()],
        issuer,
        not_before_ms: 0,
        not_after_ms,
        directory,
    }
}

pub(super) fn settings() -> Settings {
    let authority =
        Some(Authority { directory: "d".into(), roots: "r".into(), binding: Some(("b".into(), vec![2])) });
    Settings { authority, trusted: vec!["t".into()], ports: [901, 902], float: Some([192, 0, 2, 3].into()) }
}

#[test]
fn values_are_encoded_as_recorded() {
    let (mut records, name) = (Records::beside(file!()), || "a".to_owned());
    let steps = each![
        ("issued", IssuanceStep::Issued { certificate: certificate("a", 903), unix_ms: 904 }),
        ("ordered", IssuanceStep::Ordered(Order { url: "u".into(), sealed_key: vec![3] })),
        (
            "failed",
            IssuanceStep::Failed { why: name(), unix_ms: 905, retry_after_ms: 906, keeps_order: true }
        ),
        ("waits", IssuanceStep::Waits("w".into())),
        ("renew_at", IssuanceStep::RenewAt(907)),
        ("forget", IssuanceStep::Forget),
    ];
    let new = Account { sealed_key: vec![4], url: "u".into(), thumbprint: "t".into() };
    let freed = [("f".into(), Owner { project: "o".into(), revision: 908, since: LogTime(909) })].into();
    let commands = each![
        ("set", IngressCommand::Set { old: Settings::default(), new: settings() }),
        (
            "claim",
            IngressCommand::Claim { project: "p".into(), revision: 910, names: [name()].into(), freed }
        ),
        ("release", IngressCommand::Release(name())),
        ("add_own", IngressCommand::AddOwn(certificate("b", 911))),
        ("remove_own", IngressCommand::RemoveOwn(name())),
        ("renew", IngressCommand::Renew(name())),
        ("pause", IngressCommand::Pause { project: "p".into(), page: Some(name()) }),
        ("account", IngressCommand::Account { directory: "d".into(), old: None, new }),
        ("root", IngressCommand::Root(certificate("r", 912))),
        ("step", IngressCommand::Step { name: name(), stamp: 0, step: IssuanceStep::RenewAt(913) }),
        ("hold", IngressCommand::Hold { term: 1, node: NodeId(914) }),
    ];
    let mut state = Ingress::default();
    commands
        .iter()
        .for_each(|(_, command)| state.apply(command.clone(), LogTime(915), FormatLevel::V0_19).unwrap());
    steps.iter().for_each(|(_, step)| state.issuances.get_mut("a").unwrap().take(step.clone()));
    let route = |protocol, tls| Route {
        domain: name(),
        path: "/p".into(),
        strips: true,
        port: Some(916),
        protocol,
        tls,
        body_bytes_max: Some(917),
        redirect: Some("r".into()),
        allow: vec!["s".into()],
        logins: None,
        forward_auth: Some(ForwardAuth {
            project: "p".into(),
            service: "s".into(),
            port: 918,
            path: "/v".into(),
            headers: vec![name()],
        }),
    };
    records.check_stored(steps);
    records.check_stored(commands);
    records.check_stored(vec![("state", state)]);
    records
        .check_stored(vec![("routes", [route(Protocol::H2c, Tls::Off), route(Protocol::Https, Tls::Dns)])]);
    records.check_stored(vec![(
        "grant",
        Grant { domains: vec![name()], namespaces: vec!["n".into()], ..Grant::of("r") },
    )]);
    records.finish();
}

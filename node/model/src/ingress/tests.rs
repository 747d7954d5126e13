//! Pauses, renewals, claims, and names as people type them.

use longshore_core::FormatLevel;
use longshore_core::machine::LogTime;

use super::recorded_tests::{certificate, settings};
use super::*;

const MINUTE_MS: u64 = 60_000;
const DAY_MS: u64 = 24 * 60 * MINUTE_MS;
const NAME: &str = "shop.example.com";

/// Returns when the next attempt is due.
fn take(state: &mut Ingress, step: IssuanceStep) -> u64 {
    let command = IngressCommand::Step {
        name: NAME.into(),
        stamp: state.issuances.get(NAME).map_or(0, |it| it.stamp),
        step,
    };
    state.apply(command.clone(), LogTime(0), FormatLevel::LATEST).unwrap();
    assert!(state.apply(command, LogTime(0), FormatLevel::LATEST).is_err(), "a deposed leader repeats it");
    state.due_ms(NAME, 0).unwrap()
}

#[test]
fn bad_name_is_ordered_four_times_in_its_first_hour_and_obeys_retry_after() {
    let (mut state, mut unix_ms) = (Ingress { settings: settings(), ..Ingress::default() }, 0);
    let minutes = [0, 0, 0, 0, 0, 0, 0, 0, DAY_MS].map(|retry_after_ms| {
        unix_ms = take(
            &mut state,
            IssuanceStep::Failed { why: String::new(), unix_ms, retry_after_ms, keeps_order: false },
        );
        unix_ms / MINUTE_MS
    });
    assert_eq!(minutes, [2, 12, 42, 102, 222, 462, 822, 1_182, 2_622]);
    assert_eq!(state.due_ms("other.example.com", 0), Some(0));
}

#[test]
fn move_of_a_name_ends_its_pause_once_an_hour() {
    let mut state = Ingress { settings: settings(), ..Ingress::default() };
    let mut fail_and_move = |minute: u64| {
        take(&mut state, IssuanceStep::LedElsewhere { why: String::new(), unix_ms: minute * MINUTE_MS });
        let mut issuance = state.issuances[NAME].clone();
        let unix_ms = (minute + 1) * MINUTE_MS;
        if issuance.awaits_dns(unix_ms) {
            take(&mut state, IssuanceStep::LeadsHere { unix_ms });
            issuance = state.issuances[NAME].clone();
        }
        issuance.paused_until_ms / MINUTE_MS
    };

    assert_eq!([0, 1, 11, 61].map(&mut fail_and_move), [1, 11, 41, 62]);
}

#[test]
fn renewal_follows_the_lifetime_the_window_the_authority_and_own_certificates() {
    let mut state = Ingress { settings: settings(), ..Ingress::default() };
    assert_eq!(
        take(&mut state, IssuanceStep::Issued { certificate: certificate(NAME, 90 * DAY_MS), unix_ms: 0 }),
        60 * DAY_MS
    );
    assert_eq!(
        [1, 30 * DAY_MS, 99 * DAY_MS].map(|ms| take(&mut state, IssuanceStep::RenewAt(ms))),
        [DAY_MS / 4, 30 * DAY_MS, 75 * DAY_MS]
    );
    let new = Settings { authority: Some(Authority::default()), ..settings() };
    state.apply(IngressCommand::Set { old: settings(), new }, LogTime(0), FormatLevel::LATEST).unwrap();
    state
        .apply(IngressCommand::AddOwn(certificate("*.example.com", DAY_MS)), LogTime(0), FormatLevel::LATEST)
        .unwrap();
    let at = |ms| (state.due_ms(NAME, ms), state.certificate_for(NAME, ms).unwrap().not_after_ms);
    assert_eq!([at(0), at(DAY_MS)], [(None, DAY_MS), (Some(0), 90 * DAY_MS)]);
}

#[test]
fn name_changes_hands_only_if_its_claim_is_still_the_needless_one() {
    let mut state = Ingress::default();
    let mut claim = |project: &str, freed, ms| {
        state
            .apply(
                IngressCommand::Claim {
                    project: project.into(),
                    revision: 0,
                    names: [NAME.into()].into(),
                    freed,
                },
                LogTime(ms),
                FormatLevel::LATEST,
            )
            .map(|()| state.owners.clone())
    };
    let (first, second) = (claim("shop", [].into(), 1).unwrap(), claim("shop", [].into(), 2).unwrap());
    assert_eq!(claim("blog", first, 3), Err("shop.example.com belongs to the project shop".into()));
    assert_eq!(claim("blog", second, 4).unwrap()[NAME].project, "blog");
}

#[test]
fn name_past_the_limit_of_the_fleets_release_is_refused() {
    for (level, most, said) in [(FormatLevel::V0_24, 1_000, "1,000"), (FormatLevel::V0_25, 5_000, "5,000")] {
        let mut state = Ingress::default();
        let mut claim = |project: &str, count, freed| {
            let names = (0..count).map(|number| format!("{project}-{number}.test")).collect();
            let freed = state.owners.clone().into_iter().take(freed).collect();
            let claim = IngressCommand::Claim { project: project.into(), revision: 0, names, freed };
            state.apply(claim, LogTime(0), level).map(|()| state.owners.len())
        };
        assert_eq!([claim("shop", most, 0), claim("shop", most, 1)], [Ok(most), Ok(most)]);
        assert_eq!(
            claim("blog", 2, 1),
            Err(format!("the fleet would have more than {said} names, its limit"))
        );
        assert_eq!(claim("blog", 1, 1), Ok(most));
    }
}

#[test]
fn mistakes_in_names_and_logins_are_named() {
    assert_eq!(domain_name(" Shop.Example.com. ").as_deref(), Ok(NAME));
    for (text, said) in [
        ("https://a.test", "scheme"),
        ("10.0.0.1", "address"),
        ("bücher.de", "xn--"),
        ("a.de, b.de", "not one name"),
        ("*.com", "too few"),
    ] {
        assert!(domain_name(text).unwrap_err().contains(said), "{text}");
    }
    assert_eq!(["a.home.arpa", "*.a.lan", "a.milan", "a.test.com"].map(is_local), [true, true, false, false]);
    let file = format!("\u{feff}# staff\r\n\r\nada:$2y$05${} \r\n", "a".repeat(53));
    assert_eq!(read_logins(file.as_bytes()).unwrap()["ada"].len(), 60);
    assert!(read_logins(format!("{file}bob:$apr1$x$y").as_bytes()).unwrap_err().starts_with("line 4: "));
}

proptest::proptest! {
    #![proptest_config(proptest::test_runner::Config {
        rng_seed: proptest::test_runner::RngSeed::Fixed(47),
        failure_persistence: None,
        ..Default::default()
    })]

    #[test]
    fn accepted_name_is_final_and_harmless(text in r"(\*\.|\.|[aB1]|[aB1]\.a|[-*/:$é\n ]){0,6}") {
        assert!(read_logins(text.as_bytes()).is_err());
        if let Ok(name) = domain_name(&text) {
            assert_eq!(domain_name(&name).as_ref(), Ok(&name));
            assert!(!name.starts_with('-') && !name[1..].contains(['*', '/', '$', ' ', '\n']), "{name}");
        }
    }
}

//! Interpolation, files of variables, commands and scalars: examples, and seeded properties.

use std::time::Duration;

use proptest::collection::{btree_map, vec};
use proptest::prelude::*;
use proptest::sample::select;
use proptest::test_runner::{Config, RngSeed};

use super::{Folder, map, web};
use crate::context::Context;
use crate::dotenv::EnvFile;
use crate::place::{Place, Variables};
use crate::schema::SERVICE;
use crate::{Error, project_name, scalars, text, words, yaml};

fn interpolate(text: &str) -> Result<String, String> {
    let variables = map(&[("A", "a"), ("E", ""), ("D", "$A")]);
    let lookup = |name: &str| variables.get(name).map(String::as_str);
    crate::interpolate::interpolate(text, &lookup).map(|expansion| expansion.text)
}

fn dotenv(text: &str) -> Result<Variables, Error> {
    let (mut variables, outer) = (Variables::new(), map(&[("OUTER", "o")]));
    let file = EnvFile { context: &Context::default(), file: &Place::default(), outer: &[&outer] };
    file.parse(text, &mut variables).map(|()| variables)
}

#[test]
fn variables_are_interpolated() {
    for (text, expected) in [
        ("$A ${A}b $A-$U.", "a ab a-."),
        ("$$A $$$A $ $1 $(x) 5$", "$A $a $ $1 $(x) 5$"),
        ("${A:-d} ${E:-d} ${U:-d}", "a d d"),
        ("${A-d} ${E-d} ${U-d}", "a  d"),
        ("${A:+r} ${E:+r} ${U:+r}", "r  "),
        ("${A+r} ${E+r} ${U+r}", "r r "),
        ("${A:?m}${E?m}", "a"),
        ("${U:-${E:-${A}}}/${A:-${U:?unused}}", "a/a"),
        ("${U:-{\"k\": {}}} ${A:-{x}}", "{\"k\": {}} a"),
        ("${U:-a:-b?c}", "a:-b?c"),
        ("$D", "$A"),
    ] {
        assert_eq!(interpolate(text).as_deref(), Ok(expected), "{text}");
    }
    for text in ["${", "${}", "${A", "${1}", "${A:}", "${A/x/y}", "${ A}", "${Aé}", "${U?}", "${E:?m}"] {
        assert!(interpolate(text).is_err(), "{text}");
    }
}

#[test]
fn files_of_variables_have_composes_syntax() {
    for (text, expected) in [
        ("A=1", Some("1")),
        ("# c\n\n  export A = 1 2 # c", Some("1 2")),
        ("A: 1#2", Some("1#2")),
        ("A=\nB=2", Some("")),
        ("A=\"1\n2\\t\\\"\\$X \\d\" # c", Some("1\n2\t\"$X \\d")),
        ("A='$OUTER \\n \\''", Some("$OUTER \\n '")),
        ("B=b\nOUTER=x\nA=${B}-$OUTER-${U:-d}", Some("b-o-d")),
        ("A=\"\\0101\\09\"", Some("A\\09")),
        ("A=1\nA=2", Some("2")),
        ("A", None),
    ] {
        assert_eq!(dotenv(text).unwrap().get("A").map(String::as_str), expected, "{text}");
    }
    assert_eq!(dotenv("OUTER\n").unwrap(), map(&[("OUTER", "o")]));
    for text in ["B='\n'\nA=\"hunter2", "\n\nhunter2 x=1", "\n# c\n=hunter2", "\n\nA=${hunter2"] {
        let error = dotenv(text).unwrap_err().to_string();
        assert!(error.starts_with(":3: ") && !error.contains("hunter2"), "{error}");
    }
}

#[test]
fn commands_are_split_like_a_shells() {
    for (text, expected, cut_at) in [
        ("", &[][..], None),
        (" a  b\n", &["a", "b"], None),
        (r#"sh -c 'a "b" \c' "d\"e" f\ g ''"#, &["sh", "-c", r#"a "b" \c"#, "d\"e", "f g", ""], None),
        ("a=\"1 2\"x $(b c) `d e`", &["a=1 2x", "$(b c)", "`d e`"], None),
        ("a 'b;' && c", &["a", "b;"], Some('&')),
        (r#"a\tb "c\n""#, &["a\tb", "c\n"], None),
        ("a 2>b", &["a"], Some('>')),
    ] {
        let split = words::split(text).unwrap();
        assert_eq!(split.words, expected);
        assert_eq!(split.cut_at, cut_at, "{text}");
    }
    assert_eq!(words::split("a 'b"), None);
}

#[test]
fn scalars_have_dockers_units() {
    for (text, bytes) in
        [("12", 12), ("1k", 1 << 10), ("512M", 512 << 20), ("1.5gb", 3 << 29), ("2 MiB", 2 << 20)]
    {
        assert_eq!(scalars::bytes(text), Ok(bytes), "{text}");
    }
    for (text, ms) in [("0", 0), ("1m30s", 90_000), ("1.5s", 1_500), ("1us", 1), ("1h0m", 3_600_000)] {
        assert_eq!(scalars::milliseconds(text), Ok(ms), "{text}");
    }
    for text in ["90min", "1h 30m", "1.5H", "90 minutes"] {
        assert_eq!(scalars::milliseconds(text), Ok(5_400_000), "{text}");
    }
    assert!(scalars::duration("15M").unwrap_err().contains("minutes or months"));
    for text in ["", "-1", "1x", "m", "1..2s", "99999999999999999999999s"] {
        assert!(scalars::bytes(text).is_err() && scalars::duration(text).is_err(), "{text}");
    }
    for (text, is_plain) in [("0440", true), ("0o440", true), ("288", true), ("440", false)] {
        assert_eq!(scalars::file_mode(text, is_plain), Ok(0o440), "{text}");
    }
    assert_eq!(project_name("_My Shop.2-ü").as_deref(), Some("myshop2-"));
    assert_eq!(project_name("-_é"), None);
}

/// Text that is dense with the characters that the parsers look for.
fn noise() -> impl Strategy<Value = String> {
    let parts = "$|${|}|{|:|-|?|+|A|=|'|\"|\\|\n| |#|é|1|0|/|.|[|]|,|&a |*a|<<: |- |!reset |~|s|\t|(|`|65535";
    vec(select(parts.split('|').collect::<Vec<_>>()), 0..14).prop_map(|parts| parts.concat())
}

pub(super) fn seeded() -> Config {
    Config { rng_seed: RngSeed::Fixed(25), failure_persistence: None, ..Config::default() }
}

proptest! {
    #![proptest_config(seeded())]

    #[test]
    fn no_text_makes_a_parser_panic(texts in vec(noise(), 8), bytes in vec(any::<u8>(), 0..9)) {
        for text in texts {
            let _ = (interpolate(&text), dotenv(&text), words::split(&text));
            let _ = (scalars::bytes(&text), scalars::duration(&text));
            let _ = yaml::parse(&Context::default(), &text, &Place::default());
        }
        for mark in [&[][..], &[0xff, 0xfe], &[0xfe, 0xff]] {
            let _ = text::decode(&[mark, &bytes].concat(), &Place::default());
        }
    }

    #[test]
    fn any_value_of_any_key_loads_or_names_its_line(key in 0..SERVICE.len(), text in noise()) {
        let key = SERVICE[key].0;
        for value in [format!("{text:?}"), format!("[{text:?}]"), format!("{{target: {text:?}}}")] {
            if let Err(error) = Folder::with_web(&format!("{key}: {value}"), "").load() {
                let line = if key == "profiles" { "compose.yaml:" } else { "compose.yaml:2: " };
                prop_assert!(error.to_string().starts_with(line), "{error}");
            }
        }
    }

    #[test]
    fn any_value_of_a_job_or_a_hook_loads_or_names_its_line(text in noise()) {
        let forms = [
            ("pre_start: [{command: @, environment: [@]}]", ""),
            ("x-longshore: {update: {cron: @, min_age: @}}", ""),
            ("init: true", "jobs: {a: {image: a, triggers: {schedule: [@]}}}"),
            ("init: true", "jobs: {a: {image: a, triggers: {schedule: [{cron: @, concurrency: @}]}}}"),
        ];
        for (web, rest) in forms {
            let [web, rest] = [web, rest].map(|form| form.replace('@', &format!("{text:?}")));
            if let Err(error) = Folder::with_web(&web, &rest).load() {
                prop_assert!(error.to_string().starts_with("compose.yaml:"), "{error}");
            }
        }
    }

    #[test]
    fn doubled_dollars_come_back(text in noise()) {
        prop_assert_eq!(interpolate(&text.replace('$', "$$")), Ok(text));
    }

    #[test]
    fn quoted_words_come_back(list in vec(noise(), 0..5)) {
        let quoted: Vec<_> = list.iter().map(|word| format!("'{}'", word.replace('\'', r"'\''"))).collect();
        prop_assert_eq!(words::split(&quoted.join(" ")).unwrap().words, list);
    }

    #[test]
    fn quoted_variables_come_back(variables in btree_map("[A-Z]{1,4}", noise(), 0..5)) {
        let escaped = |value: &str| value.replace('\\', r"\\").replace('"', "\\\"").replace('$', r"\$");
        let lines = variables.iter().map(|(name, value)| format!("{name}=\"{}\"\n", escaped(value)));
        prop_assert_eq!(dotenv(&lines.collect::<String>()), Ok(variables));
    }

    #[test]
    fn durations_come_back(minutes in 0..10_000_u64, ms in 0..60_000_u64) {
        let text = format!("{minutes}m{}.{:03}s", ms / 1_000, ms % 1_000);
        prop_assert_eq!(scalars::duration(&text), Ok(Duration::from_millis(minutes * 60_000 + ms)));
    }

    #[test]
    fn port_ranges_are_paired(host in 1..65_530_u16, target in 1..65_530_u16, more in 0..6_u16) {
        let ports = web(&format!("ports: ['{host}-{}:{target}-{}']", host + more, target + more)).ports;
        let expected = (0..=more).map(|offset| (Some(host + offset), target + offset));
        prop_assert!(ports.iter().map(|port| (port.published, port.target)).eq(expected));
    }
}

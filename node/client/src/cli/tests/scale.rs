//! `longshore scale`.

use super::*;

#[test]
fn explanation_has_each_step_of_the_rule() {
    let text = TestServer::new().run(&["scale", "explain", "shop"]).ok().to_owned();
    for part in [
        "shop: 6 copies, wants 8 since ",
        "  now          8   540 % of a processor over 6 copies = 90 %, target 70 %\n",
        "  last hour    6   95th percentile 510 % of a processor\n",
        "  forecast     -   watching: 0.5 days of data, 2 needed\n",
        "  held             up cooldown, 3m 40s left\n",
        ": 4 -> 6, because the copies were 88 % used\n",
    ] {
        assert!(text.contains(part), "{part:?} is not in\n{text}");
    }
}

#[test]
fn goals_are_read_as_people_type_them() {
    let site = TestServer::new();
    for share in ["70%", "70", " 70 %"] {
        let set = site.run(&["scale", "set", "shop", "--cpu", share]);
        assert_eq!(set.ok(), "shop: 2 to 20 copies, each with 70 % of its processors\n");
    }
    assert_eq!(site.fleet.calls(), ["edit_scaling shop Some(Cpu(0.7)) None"; 3]);
    site.run(&["scale", "set", "shop"]).fails(Exit::Usage, "no setting", "--max 10 --cpu 70%");
    for (words, cause) in [
        ("scale set shop --cpu 0.7", "such as 70%"),
        ("scale set shop --cpu 70% --load 5", "cannot be used with"),
        ("scale report shop -5", "from 0"),
        ("op scale shop 0", "longshore stop"),
    ] {
        let error = Cli::try_parse_from(["longshore"].into_iter().chain(words.split(' '))).unwrap_err();
        assert!(error.to_string().contains(cause), "{error}");
    }
}

#[test]
fn trial_has_figures_for_each_readable_file() {
    let folder = tempfile::tempdir().unwrap();
    let load = |step| if step == 800 { 900 } else { 20 + step % 288 };
    let rows: String =
        (0..1_000).map(|step| format!("{},{}\n", 1_800_000_000 + step * 300, load(step))).collect();
    let paths = ["good.csv", "missing.csv"].map(|name| folder.path().join(name).display().to_string());
    std::fs::write(&paths[0], rows).unwrap();
    let both = run_alone(&["scale", "try", &paths[0], &paths[1], "--format", "json"]);
    both.fails(Exit::Partial, "missing.csv", "");
    let all: serde_json::Value = serde_json::from_str(&both.stdout).unwrap();
    let figure = |name: &str| all[0][name].as_f64().unwrap();
    assert!(figure("copies_saved") > 0.3 && figure("overload") < 0.01, "{all}");
    assert!(figure("forecast_accuracy") > 0.9 && figure("changes_per_day") < 50.0, "{all}");
    assert_eq!(all[0]["anomalies"][0]["timestamp"], "1800240000");
    assert!(run_alone(&["scale", "try", &paths[0]]).ok().contains("─!─"));
    run_alone(&["scale", "try", &paths[0], "--min", "5", "--max", "4"]).fails(
        Exit::Usage,
        "below the minimum",
        "",
    );
}

//! Tests of the plans in `simulation/regressions/`: situations in which seeds found bugs.

use std::path::Path;

use super::Plan;
use super::fair::check_fairness;

#[test]
fn regressions_are_valid_plans_with_one_sentence_each() {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("regressions");
    let files: Vec<_> = std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()).collect();
    assert!(files.len() >= 11, "{files:?}");
    for path in files {
        let text = std::fs::read_to_string(&path).unwrap();
        let plan: Plan = serde_json::from_str(&text).unwrap_or_else(|error| panic!("{path:?}: {error}"));
        assert_eq!((plan.check(), check_fairness(&plan)), (Ok(()), Ok(())), "{path:?}");
        assert_eq!(path.file_stem().unwrap(), plan.profile.as_str());
        assert!(plan.finds.is_some() || !plan.hold.is_empty(), "{path:?} needs `finds` or `hold`");
        let sentence = plan.description.expect("a regression has a description");
        assert!(sentence.ends_with('.') && sentence.matches(". ").count() == 0, "{sentence}");
    }
}

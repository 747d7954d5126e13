//! Writes the explicit settings of a node's first start to a configuration file, for
//! `longshore serve` to read.

use std::collections::BTreeMap;

/// The text of a configuration file with `settings`, which are keyed by name.
pub fn settings_file(settings: &BTreeMap<&'static str, String>) -> String {
    let mut text = String::from(
        "# The settings of this node's first start. `longshore serve` reads them; flags and LONGSHORE_* variables win.\n\
         # `longshore config default` lists all settings.\n",
    );
    let mut table = "";
    // TOML requires keys without a table to come before the first table.
    let mut sorted: Vec<_> = settings.iter().collect();
    sorted.sort_by_key(|(name, _)| (name.contains('.'), **name));
    for (name, value) in sorted {
        let (of_table, key) = name.split_once('.').unwrap_or(("", name));
        if of_table != table {
            text.push_str(&format!("\n[{of_table}]\n"));
            table = of_table;
        }
        text.push_str(&format!("{key} = {}\n", toml::Value::String(value.clone())));
    }
    text
}

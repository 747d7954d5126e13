//! The commented configuration file that `longshore config default` prints.

use super::keys::KEYS;
use super::setting::{Commands, DefaultValue, Flag, Kind};

/// A TOML file that describes every setting and sets none.
pub fn template() -> String {
    let mut text = String::from(
        "# Longshore's configuration. Every setting is optional. Flags win over LONGSHORE_* variables, and those over\n\
         # this file. `longshore config show` lists the values in force and where each comes from.\n",
    );
    let mut section = "";
    for key in KEYS.iter() {
        let (table, name) = key.name.split_once('.').unwrap_or(("", key.name));
        if table != section {
            text.push_str(&format!("\n[{table}]\n"));
            section = table;
        }
        text.push('\n');
        for line in key.doc.lines() {
            text.push_str(&format!("# {}\n", line.trim_start()));
        }
        if let DefaultValue::Computed(default, _) = key.default {
            text.push_str(&format!("# Default: {default}.\n"));
        }
        let flag = key.flag.map_or(String::new(), |flag| format!("{}, ", usage(flag)));
        text.push_str(&format!("# ({flag}{})\n", key.env));
        text.push_str(&format!("#{name} = {}\n", key.example));
        assert!(key.kind != Kind::Table || table.is_empty(), "a table setting would nest in another table");
    }
    text
}

/// Such as `--listen IP[:PORT]`. If only one command has the flag, the command comes first.
fn usage(flag: Flag) -> String {
    let words = if flag.name == flag.value_name {
        flag.name.to_owned()
    } else {
        format!("{} {}", flag.name, flag.value_name)
    };
    match flag.commands {
        Commands::Only(command) => format!("longshore {command} {words}"),
        Commands::Server | Commands::All => words,
    }
}

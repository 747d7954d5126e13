//! The commands that the manual shows, as a reader would copy them.

/// A command in a `console` block.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ShownCommand {
    /// Such as `docs/guides/advanced/cache.md:6`.
    pub place: String,
    /// One line for a shell, without the prompt. It may end with a comment.
    pub line: String,
    /// The lines that the page shows below it.
    pub output: String,
}

/// All commands in the `console` blocks of a page. `page` is relative to the repository.
///
/// # Panics
/// If the page cannot be read, or shows no command.
pub fn shown_commands(page: &str) -> Vec<ShownCommand> {
    let commands = in_console_blocks(page, &text_of(page));
    assert!(!commands.is_empty(), "{page} shows no command");
    commands
}

/// Panics if the page cannot be read.
pub fn text_of(page: &str) -> String {
    let path = crate::binary::workspace().join(page);
    std::fs::read_to_string(path).unwrap_or_else(|error| panic!("cannot read {page}: {error}"))
}

/// The first compose file that a page shows whole.
pub fn shown_compose_file(page: &str) -> Option<String> {
    let text = text_of(page);
    let mut blocks = text.split("```").filter_map(|block| block.strip_prefix("yaml\n"));
    blocks.find(|block| block.starts_with("services:")).map(str::to_owned)
}

fn in_console_blocks(page: &str, text: &str) -> Vec<ShownCommand> {
    let mut commands = Vec::new();
    let mut is_console = false;
    for (number, line) in (1..).zip(text.lines()) {
        if let Some(language) = line.strip_prefix("```") {
            is_console = language == "console";
        } else if let Some(line) = line.strip_prefix("$ ").or(line.strip_prefix("# ")).filter(|_| is_console)
        {
            commands.push(ShownCommand {
                place: format!("{page}:{number}"),
                line: line.to_owned(),
                output: String::new(),
            });
        } else if let Some(last) = commands.last_mut().filter(|_| is_console) {
            last.output += &format!("{line}\n");
        }
    }
    commands
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_commands_in_console_blocks_are_found() {
        let page = "# Title\n```console\n$ a b   # c\noutput\n# d\n```\n# Other\n```toml\n# no\n```\n";
        let found = in_console_blocks("p", page);
        let found: Vec<_> = found.iter().map(|shown| (shown.place.as_str(), shown.line.as_str())).collect();
        assert_eq!(found, [("p:3", "a b   # c"), ("p:5", "d")]);
    }
}

//! Every `longshore` command that the documentation mentions is accepted by the command line.

use std::path::{Path, PathBuf};

use clap::Parser;
use clap::error::ErrorKind;

use super::super::command::Cli;

/// All pages that people write. `docs/reference/commands.md` is generated.
fn pages() -> Vec<PathBuf> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let mut pages = vec![root.join("README.md"), root.join("CONTRIBUTING.md")];
    for dir in
        ["docs", "docs/first-steps", "docs/guides", "docs/guides/advanced", "docs/reference", "docs/design"]
    {
        let files = std::fs::read_dir(root.join(dir)).unwrap().map(|entry| entry.unwrap().path());
        pages.extend(files.filter(|path| path.extension().is_some_and(|extension| extension == "md")));
    }
    pages.retain(|path| !path.ends_with("docs/reference/commands.md"));
    pages
}

/// The commands of a page: in `console` blocks after a prompt, elsewhere between backticks.
fn commands(text: &str) -> Vec<String> {
    let mut found = Vec::new();
    for (number, part) in text.split("```").enumerate() {
        if number % 2 == 1 {
            let lines = part.lines().filter_map(|line| line.strip_prefix("$ ").or(line.strip_prefix("# ")));
            found.extend(lines.flat_map(|line| line.split(" && ")).map(str::to_owned));
        } else {
            let codes = part.split('`').skip(1).step_by(2);
            found.extend(codes.map(|code| code.split_whitespace().collect::<Vec<_>>().join(" ")));
        }
    }
    found.retain(|command| command.starts_with("longshore "));
    found
}

/// Words as a shell would pass them: without the comment and the file for the output, and with
/// quoted words in one piece.
/// Leaves out what a command in `$(...)` would print.
fn words(command: &str) -> Vec<String> {
    let command = command.split(" #").next().unwrap_or_default();
    let command = command.split(" > ").next().unwrap_or_default();
    let mut parts = command.split("$(");
    let before = parts.next().unwrap_or_default().to_owned();
    let command = parts.fold(before, |text, part| text + part.split_once(')').map_or("", |(_, rest)| rest));
    let mut words = vec![String::new()];
    for (number, part) in command.split('\'').enumerate() {
        let mut pieces = if number % 2 == 1 { vec![part] } else { part.split(' ').collect() };
        let first = pieces.remove(0);
        words.last_mut().unwrap().push_str(first);
        words.extend(pieces.into_iter().map(str::to_owned));
    }
    words.retain(|word| !word.is_empty());
    words.truncate(words.iter().position(|word| word == "<").unwrap_or(words.len()));
    words
}

/// In the folder of a compose file, the short forms also take Compose's lines.
fn is_accepted_in_a_folder(command: &str) -> bool {
    super::compose::read(&words(command)[1..].join(" ")).0.is_ok()
}

#[test]
fn documented_commands_are_accepted() {
    let mut count = 0;
    for page in pages() {
        for command in commands(&std::fs::read_to_string(&page).unwrap()) {
            // Such as `--groups 32|64`, `longshore COMMAND --help` and `longshore sim ...`.
            if command.contains('|') || command.contains(" COMMAND") || command.ends_with(" ...") {
                continue;
            }
            count += 1;
            let Err(error) = Cli::try_parse_from(words(&command)) else { continue };
            if is_accepted_in_a_folder(&command) {
                continue;
            }
            // A text may name a command without its arguments.
            let is_short = matches!(
                error.kind(),
                ErrorKind::MissingRequiredArgument
                    | ErrorKind::DisplayHelp
                    | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand
            );
            assert!(is_short, "{}: {command}\n{error}", page.display());
        }
    }
    assert!(count > 70, "only {count} commands were found");
}

#[test]
fn commands_are_found_in_text_and_in_blocks() {
    let page =
        "Run `longshore op\nls`.\n```console\n$ longshore a 'b c' && longshore d # e\nlongshore x\n```\n";
    let found = commands(page);
    assert_eq!(found, ["longshore op ls", "longshore a 'b c'", "longshore d # e"]);
    assert_eq!(words(&found[1]), ["longshore", "a", "b c"]);
    assert_eq!(words(&found[2]), ["longshore", "d"]);
    assert_eq!(words("longshore a-$(date +%F).b c"), ["longshore", "a-.b", "c"]);
}

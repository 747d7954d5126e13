//! Splits a command into words as Compose does: with a shell's quotes, but without a shell.

#[derive(Debug, Default, PartialEq)]
pub(crate) struct Words {
    pub words: Vec<String>,
    /// The operator of a shell, such as `&`, at which Compose drops the rest of the text.
    pub cut_at: Option<char>,
}

/// The words of a command such as `sh -c 'a b'`. `None` if a quote is not closed.
pub fn split_command(text: &str) -> Option<Vec<String>> {
    split(text).map(|split| split.words)
}

/// Returns `None` if a quote is not closed, or the text ends with a backslash.
pub(crate) fn split(text: &str) -> Option<Words> {
    let (mut result, mut word, mut closing) = (Words::default(), None::<String>, None);
    let mut characters = text.chars();
    while let Some(c) = characters.next() {
        match (c, closing) {
            ('\\', _) if closing != Some('\'') => {
                word.get_or_insert_default().push(match characters.next()? {
                    'n' => '\n',
                    't' => '\t',
                    other => other,
                })
            }
            ('"' | '\'', None) => {
                closing = Some(c);
                word.get_or_insert_default();
            }
            ('"' | '\'', Some(end)) if c == end => closing = None,
            (' ' | '\t' | '\r' | '\n', None) => result.words.extend(word.take()),
            (';' | '&' | '|' | '<' | '>', None) => {
                // The `2` of `2>` belongs to the operator.
                word.take_if(|word| c == '>' && word.starts_with(|c: char| c.is_ascii_digit()));
                result.cut_at = Some(c);
                break;
            }
            _ => {
                // A command substitution is not run, but stays one word.
                let word = word.get_or_insert_default();
                closing = match (c, closing) {
                    ('`', None) => Some('`'),
                    ('(', None) if word.ends_with('$') => Some(')'),
                    _ => closing.filter(|end| *end != c),
                };
                word.push(c);
            }
        }
    }
    result.words.extend(word);
    closing.is_none().then_some(result)
}

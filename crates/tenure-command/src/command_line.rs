//! A program and its arguments in one string, as hooks and checks take them.

/// A program and its arguments; never empty.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CommandLine(pub Vec<String>);

/// Splits text into words with the quoting rules of a POSIX shell, without expanding anything.
///
/// No shell runs the result, so an unquoted shell operator is refused: passed as an argument, it
/// would make a check always pass or always fail.
pub fn parse(text: &str) -> Result<CommandLine, String> {
    let mut words = Vec::new();
    let mut word = None::<String>;
    let mut quote = None;
    let mut rest = text.chars();
    while let Some(character) = rest.next() {
        match (quote, character) {
            (None, '\'' | '"') => {
                quote = Some(character);
                word.get_or_insert_default();
            }
            (Some(opening), _) if opening == character => quote = None,
            (None, _) if character.is_whitespace() => words.extend(word.take()),
            (None, '\\') => {
                let next = rest.next().ok_or("it ends with a lone backslash")?;
                word.get_or_insert_default().push(next);
            }
            (Some('"'), '\\') => match rest.next() {
                Some(next @ ('"' | '\\' | '$' | '`')) => word.get_or_insert_default().push(next),
                next => word.get_or_insert_default().extend(['\\'].into_iter().chain(next)),
            },
            (None, _) if is_operator(character, &words, word.as_deref(), rest.as_str()) => {
                return Err(format!(
                    "{character} is a shell operator, and no shell runs this line: write \
                     \"sh -c '...'\", or quote the character to pass it as an argument"
                ));
            }
            _ => word.get_or_insert_default().push(character),
        }
    }
    if let Some(quote) = quote {
        return Err(format!("the opening {quote} is never closed"));
    }
    words.extend(word);
    if words.is_empty() {
        return Err(String::from("it names no program"));
    }
    Ok(CommandLine(words))
}

/// Whether an unquoted character is meant as an operator. `words` and `word` precede it.
fn is_operator(character: char, words: &[String], word: Option<&str>, rest: &str) -> bool {
    let next = rest.chars().next().filter(|next| !next.is_whitespace());
    let is_in_query =
        word.is_some_and(|word| word.contains('?')) && next.is_some_and(char::is_alphanumeric);
    match character {
        '|' | '<' | '>' | '`' => true,
        '$' => next == Some('('),
        '&' => !is_in_query,
        ';' => !(is_in_query || (word.is_none() && next.is_none() && is_in_find_action(words))),
        _ => false,
    }
}

/// Whether the words end inside an action of find(1) that a semicolon terminates.
fn is_in_find_action(words: &[String]) -> bool {
    let mut current = words.iter().rev().take_while(|word| *word != ";");
    current.any(|word| ["-exec", "-execdir", "-ok", "-okdir"].contains(&word.as_str()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_are_split_as_a_shell_does() {
        for (text, expected) in [
            ("sh -c 'exit 0'", &["sh", "-c", "exit 0"] as &[&str]),
            (r#"say "a  b"'c d'e ''"#, &["say", "a  bc de", ""]),
            (r#"a\ b "x\"y\z" 'x\y'"#, &["a b", r#"x"y\z"#, r"x\y"]),
            ("  /bin/true\t x ", &["/bin/true", "x"]),
        ] {
            assert_eq!(parse(text).unwrap().0, expected, "{text}");
        }
        for invalid in ["", "  ", "sh -c 'exit 0", "a \"b", "a\\"] {
            assert!(parse(invalid).is_err(), "{invalid}");
        }
    }

    #[test]
    fn unquoted_operators_are_refused() {
        for text in [
            "test -e ok || exit 1",
            "echo ill | grep -q fine",
            "echo ill|grep fine",
            "a && b",
            "curl http://a/?x&&b",
            "a &",
            "a; b",
            "a ; b",
            "a >/dev/null",
            "a 2>&1",
            "a <in",
            "kill -0 $(cat pid)",
            "kill -0 `cat pid`",
            "find . -exec a {} ; ; b",
        ] {
            assert!(parse(text).is_err_and(|error| error.contains("sh -c")), "{text}");
        }
    }

    #[test]
    fn quoted_operators_queries_and_find_actions_are_arguments() {
        for (text, last) in [
            ("sh -c 'a | b'", "a | b"),
            (r"grep a\|b", "a|b"),
            ("curl localhost/up?a=1&b=2", "localhost/up?a=1&b=2"),
            ("find . -exec a {} ;", ";"),
            (r"find . -exec a {} \; -execdir b {} ; -quit", "-quit"),
        ] {
            assert_eq!(parse(text).unwrap().0.last().unwrap(), last, "{text}");
        }
    }
}

//! The rule that a comment names its subject.

/// Beginnings that leave the reader to guess what a comment is about.
const PRONOUNS: &str = "It,Its,They,Their,Them,That,Those,The same,One that,This one,Whether it,\
    Whether they,When it,When they,Why it,Why they,What it,What they";

/// The comments of a source file that begin so: the number of the line, and those words.
pub(super) fn without_subject(text: &str) -> Vec<(usize, &'static str)> {
    let mut found = Vec::new();
    let mut is_within = false;
    for (number, line) in (1..).zip(text.lines()) {
        let comment = line.trim_start().strip_prefix("//");
        if let Some(comment) = comment.filter(|_| !is_within) {
            let comment = comment.trim_start_matches(['/', '!', ' ']).to_lowercase();
            let comment = comment.strip_prefix("regression: ").unwrap_or(&comment);
            let begins = |words: &&str| {
                let rest = comment.strip_prefix(&words.to_lowercase());
                rest.is_some_and(|rest| !rest.starts_with(char::is_alphanumeric))
            };
            found.extend(PRONOUNS.split(',').find(begins).map(|words| (number, words)));
        }
        is_within = comment.is_some();
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_first_words_of_a_comment_count() {
        let text = "//! Items.\n//! It goes on.\n\n/// It ends.\nfn a() {\
            \n    // Regression: they hung.\n}\n// Whether they wait.\nlet it = 1;\n// The sample.";
        assert_eq!(without_subject(text), [(4, "It"), (6, "They"), (8, "Whether they")]);
    }
}

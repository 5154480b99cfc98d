//! Other people's text stays text: it neither steers a terminal nor turns a line round.

/// Whether a character is unseen: a control character, or a mark without width, such as those for
/// right-to-left.
#[must_use]
pub fn is_hidden(it: char) -> bool {
    it.is_control()
        || matches!(it, '\u{61c}' | '\u{200b}' | '\u{200e}' | '\u{200f}' | '\u{feff}')
        || matches!(it, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// For people: what is hidden is written as in `\u{1b}`. Ends of lines and tabs stay.
#[must_use]
pub fn visible(text: &str) -> String {
    let mut shown = String::with_capacity(text.len());
    for it in text.chars() {
        match is_hidden(it) && !matches!(it, '\n' | '\t') {
            true => shown.extend(it.escape_default()),
            false => shown.push(it),
        }
    }
    shown
}

/// This JSON text with escapes also for hidden characters that the standard leaves unescaped.
#[must_use]
pub fn json(text: String) -> String {
    if !text.contains(is_hidden) {
        return text;
    }
    let escaped =
        |it| if is_hidden(it) { format!("\\u{:04x}", u32::from(it)) } else { it.to_string() };
    text.chars().map(escaped).collect()
}

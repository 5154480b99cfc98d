//! Checks the links of the built book. Tidy checks the Markdown, but mdBook has its own anchors.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::fs;
use std::path::{Path, PathBuf};

use crate::tidy::pages::resolved;

pub(super) type Result<T> = std::result::Result<T, Box<dyn Error>>;

/// Splits a link in `page` into its file and anchor, unless it leads to another site.
pub(super) fn target<'a>(page: &Path, link: &'a str) -> Option<(PathBuf, &'a str)> {
    let (path, anchor) = link.split_once('#').unwrap_or((link, ""));
    let file = if path.is_empty() { page.to_owned() } else { resolved(page.parent()?, path) };
    (!path.contains(':')).then_some((file, anchor))
}

/// Describes each link or picture in `pages` that leads nowhere.
pub(super) fn broken(book: &Path, pages: &[PathBuf]) -> Result<Vec<String>> {
    let mut texts = BTreeMap::new();
    for page in pages {
        texts.insert(page, fs::read_to_string(book.join(page))?);
    }
    let anchors: BTreeSet<_> = texts
        .iter()
        .flat_map(|(page, html)| attributes(html, " id=\"").map(move |id| (page.as_path(), id)))
        .collect();
    let mut broken = Vec::new();
    for (page, html) in &texts {
        for link in attributes(html, " href=\"").chain(attributes(html, " src=\"")) {
            let Some((file, anchor)) = target(page, link) else { continue };
            let has_anchor = anchor.is_empty() || anchors.contains(&(file.as_path(), anchor));
            if file.starts_with("..") || !book.join(&file).is_file() || !has_anchor {
                broken.push(format!("{}: broken link to {link}", page.display()));
            }
        }
    }
    Ok(broken)
}

/// The values of one attribute. mdBook escapes `<` in text, and quotes every value.
fn attributes<'a>(html: &'a str, opening: &'a str) -> impl Iterator<Item = &'a str> {
    let tags = html.split('<').filter_map(|rest| Some(rest.split_once('>')?.0));
    tags.filter_map(move |tag| tag.split_once(opening)?.1.split('"').next())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_files_and_anchors_are_reported() {
        let book = tempfile::tempdir().unwrap();
        for (link, count) in
            [("#top", 0), ("a.html#top", 0), ("https://example.org", 0), ("#b", 1), ("b.html", 1)]
        {
            let html = format!("<h1 id=\"top\"><a href=\"{link}\"> id=\"b\"</a></h1>");
            fs::write(book.path().join("a.html"), html).unwrap();
            assert_eq!(broken(book.path(), &["a.html".into()]).unwrap().len(), count, "{link}");
        }
    }
}

//! Rules for Markdown pages: no broken links.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Component, Path, PathBuf};

/// Folders whose pages are named by their full path in code, messages and packages.
const FOLDERS: [&str; 2] = ["docs/", "internals/"];

/// Every tracked file, with its text if it is text.
pub(super) type Files = BTreeMap<PathBuf, String>;

pub(super) fn rules(files: &Files) -> Vec<String> {
    let mut found = Vec::new();
    for (file, text) in files {
        let folder = file.parent().unwrap_or(Path::new(""));
        let linked = links(text).into_iter().filter(|_| is_page(file)).map(|link| (folder, link));
        let named = mentioned_pages(text).map(|page| (Path::new(""), page));
        for (from, link) in linked.chain(named).collect::<BTreeSet<_>>() {
            let (path, anchor) = link.split_once('#').unwrap_or((link, ""));
            let target = if path.is_empty() { file.clone() } else { resolved(from, path) };
            if !target_exists(files, &target, anchor) {
                found.push(format!("{}: broken link to {link}", file.display()));
            }
        }
    }
    found
}

fn is_page(file: &Path) -> bool {
    file.extension().is_some_and(|kind| kind == "md")
}

/// The parts of a page outside its code blocks.
fn prose(page: &str) -> impl Iterator<Item = &str> {
    page.split("```").step_by(2)
}

/// The targets of a page's links into this repository.
fn links(page: &str) -> Vec<&str> {
    let targets = prose(page).flat_map(|text| text.split("](").skip(1));
    targets.filter_map(|rest| rest.split(')').next()).filter(|url| !url.contains("://")).collect()
}

/// Pages that a text names by their path. A name in capitals stands for any page.
fn mentioned_pages(text: &str) -> impl Iterator<Item = &str> {
    let in_path = |c: char| c.is_ascii_alphanumeric() || "/-_.#".contains(c);
    text.split(move |c| !in_path(c))
        .map(|word| word.trim_start_matches(['.', '/']).trim_end_matches('.'))
        .filter(|word| FOLDERS.iter().any(|folder| word.starts_with(folder)))
        .filter(|word| word.contains(".md") && !word.contains(char::is_uppercase))
}

pub(crate) fn resolved(folder: &Path, path: &str) -> PathBuf {
    let mut target = folder.to_owned();
    for part in Path::new(path).components() {
        match part {
            Component::ParentDir if target.pop() => {}
            Component::CurDir => {}
            part => target.push(part),
        }
    }
    target
}

fn target_exists(files: &Files, target: &Path, anchor: &str) -> bool {
    match files.get(target) {
        Some(text) => anchor.is_empty() || anchors(text).any(|known| known == anchor),
        None => files.keys().any(|file| file.starts_with(target)),
    }
}

/// The anchors that GitHub gives to the headings of a page.
fn anchors(page: &str) -> impl Iterator<Item = String> {
    let headings = prose(page).flat_map(str::lines).filter(|line| line.starts_with('#'));
    headings.map(|heading| {
        let title = heading.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
        title.chars().filter(|c| c.is_alphanumeric() || "-_".contains(*c)).collect()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Not spelled out, or this file would point at pages that do not exist.
    const DOCS: &str = FOLDERS[0];

    fn count_violations(file: &str, text: &str) -> usize {
        let page = "# A\n\n## 1. Tenure's `run`\n\n```\n# comment\n```\n";
        let files = [(format!("{DOCS}a.md"), page), (file.to_owned(), text)];
        rules(&files.into_iter().map(|(file, text)| (file.into(), text.into())).collect()).len()
    }

    #[test]
    fn links_lead_to_files_folders_and_headings() {
        let page = format!("{DOCS}stores/b.md");
        for good in ["../a.md", "../a.md#1-tenures-run", "#b", "../", "https://example.org/x"] {
            assert_eq!(count_violations(&page, &format!("# B\n[x]({good})")), 0, "{good}");
        }
        for bad in ["a.md", "../a.md#comment", "#a", "../../../a.md"] {
            assert_eq!(count_violations(&page, &format!("# B\n[x]({bad})")), 1, "{bad}");
        }
    }

    #[test]
    fn messages_and_comments_name_pages_that_exist() {
        for (page, rules) in [("a.md", 0), ("NAME.md", 0), ("b.md", 1), ("a.md#b", 1)] {
            assert_eq!(
                count_violations("a.rs", &format!("\"see {DOCS}{page}.\"")),
                rules,
                "{page}"
            );
        }
    }
}

//! Collects the book's pages. The repository has no public URL, so every file that the manual links
//! to, directly or not, becomes a page of an appendix.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use pulldown_cmark::{Event, LinkType, Options, Parser, Tag};

use super::links::{self, Result};

const MANUAL: &str = "docs";
const SUMMARY: &str = "docs/SUMMARY.md";
const APPENDIX: &str = "repository";

struct Sources<'a> {
    root: &'a Path,
    /// The repository's files, relative to `root`.
    files: &'a [PathBuf],
    /// The files and directories that links have led to.
    linked: BTreeSet<PathBuf>,
}

/// Writes mdBook's sources to `dir`, and returns the HTML pages that it will make of them.
pub(super) fn stage(root: &Path, files: &[PathBuf], dir: &Path) -> Result<Vec<PathBuf>> {
    let mut sources = Sources { root, files, linked: BTreeSet::new() };
    let mut summary = sources.page(Path::new(SUMMARY))?;
    let chapters = sources.linked.clone();
    let is_chapter = |file: &&PathBuf| {
        file.starts_with(MANUAL) && extension(file) == "md" && *file != Path::new(SUMMARY)
    };
    if let Some(page) = files.iter().filter(is_chapter).find(|page| !chapters.contains(*page)) {
        return Err(format!("{SUMMARY} does not list {}", page.display()).into());
    }
    let mut staged = BTreeSet::new();
    while let Some(file) = sources.linked.difference(&staged).next().cloned() {
        let content = if is_picture(&file) {
            fs::read(root.join(&file))?
        } else {
            sources.page(&file)?.into()
        };
        let path = dir.join(book_path(&file));
        fs::create_dir_all(path.parent().unwrap_or(dir))?;
        fs::write(path, content)?;
        staged.insert(file);
    }
    staged.retain(|file| !is_picture(file));
    summary += "\n# Appendix\n\n- [Files from the repository]()\n";
    for file in staged.difference(&chapters) {
        summary += &format!("  - [{}]({})\n", file.display(), book_path(file).display());
    }
    fs::write(dir.join("SUMMARY.md"), summary)?;
    Ok(staged.iter().map(|file| book_path(file).with_extension("html")).collect())
}

impl Sources<'_> {
    /// The Markdown for a page, a source file or a directory.
    fn page(&mut self, file: &Path) -> Result<String> {
        let (name, path) = (file.display(), self.root.join(file));
        let read = || fs::read_to_string(&path).map_err(|error| format!("{name}: {error}"));
        let text = if path.is_dir() {
            let parent = file.parent().unwrap_or(file);
            let children = self.files.iter().filter(|child| child.starts_with(file));
            let children = children.filter_map(|child| child.strip_prefix(parent).ok());
            let items = children.map(|child| format!("- [`{0}`]({0})\n", child.display()));
            format!("# {name}\n\n{}", String::from_iter(items))
        } else if extension(file) == "md" {
            read()?
        } else {
            format!("# {name}\n\n`````{}\n{}\n`````\n", extension(file), read()?.trim_end())
        };
        Ok(self.rewrite_links(file, text))
    }

    /// Leaves a link to a missing file as it is, for the check of the built book to report.
    fn rewrite_links(&mut self, page: &Path, mut text: String) -> String {
        let to_root = "../".repeat(book_path(page).iter().count() - 1);
        for (start, link) in destinations(&text).into_iter().rev() {
            let Some((file, anchor)) = links::target(page, &link) else { continue };
            let readme = file.join("README.md");
            let file = if self.files.contains(&readme) { readme } else { file };
            if self.files.iter().any(|known| known.starts_with(&file)) {
                let new = format!("{to_root}{}#{anchor}", book_path(&file).display());
                text.replace_range(start..start + link.len(), new.trim_end_matches('#'));
                self.linked.insert(file);
            }
        }
        text
    }
}

/// The destination of each link and picture, by its offset in the text.
fn destinations(text: &str) -> BTreeMap<usize, String> {
    let parser = Parser::new_ext(text, Options::ENABLE_TABLES);
    let definitions = parser.reference_definitions().iter();
    let mut links: Vec<_> =
        definitions.map(|(_, link)| (link.span.clone(), link.dest.to_string())).collect();
    for (event, span) in parser.into_offset_iter() {
        if let Event::Start(
            Tag::Link { link_type: LinkType::Inline, dest_url, .. }
            | Tag::Image { link_type: LinkType::Inline, dest_url, .. },
        ) = event
        {
            links.push((span, dest_url.to_string()));
        }
    }
    let links = links.into_iter().filter(|(_, link)| !link.is_empty());
    links.filter_map(|(span, link)| Some((span.start + text[span].rfind(&link)?, link))).collect()
}

/// Where a file of the repository goes among mdBook's sources.
fn book_path(file: &Path) -> PathBuf {
    let path = file.strip_prefix(MANUAL).map_or(Path::new(APPENDIX).join(file), Path::to_owned);
    if file.ends_with("README.md") {
        path.with_file_name("index.md")
    } else if extension(file) == "md" || is_picture(file) {
        path
    } else {
        path.with_added_extension("md")
    }
}

fn extension(file: &Path) -> &str {
    file.extension().and_then(|extension| extension.to_str()).unwrap_or("text")
}

fn is_picture(file: &Path) -> bool {
    matches!(extension(file), "png" | "svg")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn links_that_leave_the_manual_lead_to_the_appendix() {
        let files = ["go/README.md", "a.yml"].map(PathBuf::from);
        let mut sources = Sources { root: Path::new(""), files: &files, linked: BTreeSet::new() };
        let text = "[a](../go/#b) [c](../a.yml) `[d](../a.yml)` [e](../gone)";
        assert_eq!(
            sources.rewrite_links(Path::new(SUMMARY), text.into()),
            "[a](repository/go/index.md#b) [c](repository/a.yml.md) `[d](../a.yml)` [e](../gone)"
        );
        assert_eq!(sources.linked, BTreeSet::from(files.clone()));
    }
}

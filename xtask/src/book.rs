//! `cargo xtask book`: builds the manual as a searchable site, with mdBook.

mod links;
mod sources;

use std::fs;
use std::path::Path;
use std::process::Command;

use xtask::failure::{Failure, Outcome};
use xtask::install;

use self::links::Result;
use crate::repository;

/// Builds the book in `target/book`, and checks its links.
pub(crate) fn run() -> Outcome {
    install::git()?;
    let book = install::target().join("book");
    build(&install::mdbook()?, &book)
        .map_err(|why| Failure::new("cannot build the book", why, "fix that, then try again"))?;
    println!("open {}", book.join("index.html").display());
    Ok(())
}

fn build(mdbook: &Path, book: &Path) -> Result<()> {
    let root = install::workspace();
    let mut files = repository::tracked(&root)?;
    files.retain(|file| root.join(file).is_file());
    let staging = tempfile::tempdir()?;
    let dir = staging.path();
    fs::write(dir.join("book.toml"), include_str!("book/book.toml"))?;
    fs::write(dir.join("book.css"), include_str!("book/book.css"))?;
    let pages = sources::stage(&root, &files, &dir.join("src"))?;
    repository::output(Command::new(mdbook).arg("build").arg(dir).arg("--dest-dir").arg(book))?;
    let broken = links::broken(book, &pages)?;
    if broken.is_empty() { Ok(()) } else { Err(broken.join("\n        ").into()) }
}

//! Generates the manual's reference from `--help` and `tenure explain`, and checks that the
//! committed pages are current.

mod commands;
mod entries;
mod markdown;

use std::{env, fs, path::Path};

/// How every generated page begins.
pub(super) const MARKER: &str = "<!-- Generated";
const UPDATE_COMMAND: &str = "UPDATE_REFERENCE=1 cargo test --bin tenure reference";

#[test]
fn reference_is_current() {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/reference");
    for (name, body) in entries::pages().chain([("commands", commands::page())]) {
        let path = dir.join(name).with_extension("md");
        let text = format!("{MARKER}; do not edit. Run: {UPDATE_COMMAND} -->\n\n{}\n", body.trim());
        if env::var_os("UPDATE_REFERENCE").is_some() {
            fs::write(&path, &text).unwrap();
        }
        let is_current = fs::read_to_string(&path).is_ok_and(|committed| committed == text);
        assert!(is_current, "the reference page {name}.md is out of date; run: {UPDATE_COMMAND}");
    }
}

//! What plain `cargo test` runs, read from the manifests, so that the other tiers run the rest.

use std::path::Path;

use serde_json::Value;

use crate::tidy::{packages, targets};

/// The tests of the workspace's default members.
#[derive(Default)]
pub(crate) struct BasicTests {
    /// Nextest's ids of their test binaries.
    pub(super) binary_ids: Vec<String>,
    /// Their directories, with which the names of their doctests begin.
    pub(crate) dirs: Vec<String>,
}

impl BasicTests {
    pub(crate) fn new(metadata: &Value) -> Self {
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let members = metadata["workspace_default_members"].as_array();
        let is_default = |package: &&Value| members.is_some_and(|ids| ids.contains(&package["id"]));
        let mut tests = Self::default();
        for package in packages(metadata).filter(is_default) {
            let name = text(&package["name"]);
            for target in targets(package).filter(|target| target["test"] == true) {
                tests.binary_ids.push(match text(&target["kind"][0]).as_str() {
                    "lib" => name.clone(),
                    "test" => format!("{name}::{}", text(&target["name"])),
                    kind => format!("{name}::{kind}/{}", text(&target["name"])),
                });
            }
            let manifest = text(&package["manifest_path"]);
            let relative = Path::new(&manifest).strip_prefix(text(&metadata["workspace_root"]));
            let dir = relative.ok().and_then(Path::parent);
            tests.dirs.extend(dir.map(|dir| format!("{}/", dir.display())));
        }
        tests
    }

    /// A nextest filter for these tests.
    pub(super) fn filter(&self) -> String {
        let sets: Vec<_> = self.binary_ids.iter().map(|id| format!("binary_id(={id})")).collect();
        format!("({})", sets.join(" | "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_tested_targets_of_default_members_are_basic() {
        let tests = BasicTests::new(&crate::tidy::metadata().unwrap());
        let is_basic = |id: &str| tests.binary_ids.iter().any(|basic| basic == id);
        assert_eq!(["tenure", "tenure-cli::bin/tenure", "tenure::api"].map(is_basic), [true; 3]);
        assert_eq!(
            ["tenure-cli::e2e", "tenure::cluster", "tenure-serve"].map(is_basic),
            [false; 3]
        );
        assert!(tests.dirs.contains(&"crates/tenure/".to_owned()), "{:?}", tests.dirs);
    }
}

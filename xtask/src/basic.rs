//! What plain `cargo test` runs, read from the manifests, so that the other tiers run the rest.

use std::path::Path;

use serde_json::Value;

use crate::repository::{packages, targets};

/// The tests of the workspace's default members.
#[derive(Default)]
pub(crate) struct BasicTests {
    /// Nextest's ids of their test binaries.
    pub(crate) binary_ids: Vec<String>,
    /// Their directories, with which the names of their doctests begin.
    pub(crate) dirs: Vec<String>,
    /// Cargo's arguments that select the other tests. `--workspace` changes the features of some
    /// dependencies, so it would compile the basic ones a second time.
    pub(crate) other_targets: Vec<String>,
}

impl BasicTests {
    pub(crate) fn new(metadata: &Value) -> Self {
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let members = metadata["workspace_default_members"].as_array();
        let is_default = |package: &Value| members.is_some_and(|ids| ids.contains(&package["id"]));
        let other_targets = vec!["--workspace".into(), "--lib".into()];
        let mut tests = Self { other_targets, ..Self::default() };
        for package in packages(metadata) {
            let name = text(&package["name"]);
            let is_other = |target: &&Value| match target["kind"][0].as_str() {
                Some("test") => !is_default(package) || target["test"] == false,
                Some("bin") => !is_default(package) && target["test"] == true,
                _ => false,
            };
            for target in targets(package).filter(is_other) {
                let (kind, name) = (text(&target["kind"][0]), text(&target["name"]));
                tests.other_targets.push(format!("--{kind}={name}"));
            }
            if !is_default(package) {
                continue;
            }
            if !targets(package).any(|target| is_other(&target)) {
                tests.other_targets.push(format!("--exclude={name}"));
            }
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
    pub(crate) fn filter(&self) -> String {
        let sets: Vec<_> = self.binary_ids.iter().map(|id| format!("binary_id(={id})")).collect();
        format!("({})", sets.join(" | "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_tested_targets_of_default_members_are_basic() {
        let tests = BasicTests::new(&crate::repository::metadata().unwrap());
        let is_basic = |id: &str| tests.binary_ids.iter().any(|basic| basic == id);
        assert_eq!(["tenure", "tenure-cli::bin/tenure", "tenure::api"].map(is_basic), [true; 3]);
        assert_eq!(
            ["tenure-cli::e2e", "tenure::cluster", "tenure-serve"].map(is_basic),
            [false; 3]
        );
        assert!(tests.dirs.contains(&"crates/tenure/".to_owned()), "{:?}", tests.dirs);
        let has = |arg: &str| tests.other_targets.iter().any(|other| other == arg);
        let others = ["--test=e2e", "--test=sim", "--bin=xtask", "--exclude=tenure-core"];
        assert_eq!(others.map(has), [true; 4]);
        assert_eq!(["--test=api", "--bin=tenure", "--exclude=tenure"].map(has), [false; 3]);
    }
}

//! Extracts sections and code blocks from a page of the manual.

use std::collections::BTreeSet;

/// The sections whose code blocks are run by a test.
const TESTED_SECTIONS: [&str; 10] = [
    "Stop a program without losing work",
    "Cron on several hosts",
    "systemd timers",
    "Celery beat",
    "Sidekiq",
    "A Kubernetes Deployment",
    "HAProxy to the leader",
    "A PostgreSQL primary",
    "Partitions of a queue",
    "Settings that only the leader writes",
];

const RECIPES: &str = include_str!("../../../../docs/recipes.md");

fn sections(page: &str) -> impl Iterator<Item = (&str, &str)> {
    page.split("\n## ").skip(1).filter_map(|section| section.split_once('\n'))
}

pub(super) fn titles(page: &str) -> impl Iterator<Item = &str> {
    sections(page).map(|(title, _)| title)
}

/// The contents of the fenced code blocks in `text`.
pub(super) fn blocks(text: &str) -> Vec<&str> {
    let fenced = text.split("```").skip(1).step_by(2);
    fenced.filter_map(|block| Some(block.split_once('\n')?.1)).collect()
}

/// The command in the page's introduction that lets the user `app` read the certificate.
pub(super) fn certificate_access() -> &'static str {
    let introduction = RECIPES.split("\n## ").next().unwrap();
    blocks(introduction).into_iter().find(|block| block.contains("chgrp")).unwrap()
}

/// One recipe. Panics on drop if any of its code blocks was not used.
#[derive(Debug)]
pub(super) struct Recipe {
    title: &'static str,
    blocks: Vec<&'static str>,
}

impl Recipe {
    #[track_caller]
    pub(super) fn from_title(title: &'static str) -> Self {
        Self::from_page(RECIPES, title)
    }

    /// Looks up the section `title` on any page of the manual.
    #[track_caller]
    pub(super) fn from_page(page: &'static str, title: &'static str) -> Self {
        let section = sections(page).find(|(known, _)| *known == title);
        let (_, text) = section.unwrap_or_else(|| panic!("no recipe {title:?}"));
        Self { title, blocks: blocks(text) }
    }

    /// Takes the block whose first line has this file name.
    #[track_caller]
    pub(super) fn take_file(&mut self, name: &str) -> &'static str {
        let has_name = |block: &str| {
            let first = block.lines().next().unwrap_or_default();
            let path = first.trim_start_matches(['#', '/', ' ']).split([',', ' ']).next();
            path == Some(name.trim_start_matches('/'))
        };
        let index = self.blocks.iter().position(|block| has_name(block));
        self.blocks.remove(index.unwrap_or_else(|| panic!("no file {name} in {:?}", self.title)))
    }

    /// Takes the next block.
    #[track_caller]
    pub(super) fn next_block(&mut self) -> &'static str {
        assert!(!self.blocks.is_empty(), "no blocks left in {:?}", self.title);
        self.blocks.remove(0)
    }
}

impl Drop for Recipe {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            assert!(
                self.blocks.is_empty(),
                "untested blocks in {:?}: {:?}",
                self.title,
                self.blocks
            );
        }
    }
}

#[test]
fn every_recipe_is_tested_and_fits_on_a_screen() {
    let known: BTreeSet<_> = TESTED_SECTIONS.into_iter().collect();
    assert_eq!(titles(RECIPES).collect::<BTreeSet<_>>(), known);
    for (title, text) in sections(RECIPES) {
        assert!(text.lines().count() <= 50, "{title} is longer than a screen");
        assert!(text.contains("**Without this recipe**"), "{title} does not say what it is for");
    }
    let export = format!("export TENURE_URL={} TENURE_CERTS={}\n", super::URL, super::CERTS);
    assert!(RECIPES.contains(&export));
}

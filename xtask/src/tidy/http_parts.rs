//! Checks the imports of the HTTP port: each part uses only those below it, and no files form a circle.
//!
//! The order of the parts is that of the table in the module's first comment, so the two cannot differ.
//! Files name another part as `http::PART`, and a neighbour as `super::FILE`. Globs, aliases and
//! `super::super` would escape these checks, so they are reported too. Tests may import anything.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
};

use super::pages::Files;

const DIR: &str = "crates/tenure-serve/src/http";

/// For each module, such as `api/routes`, the modules of the same part that it uses.
type Imports = BTreeMap<String, BTreeSet<String>>;

pub(super) fn rules(files: &Files) -> Vec<String> {
    let tour = files.get(&Path::new(DIR).join("mod.rs")).map_or("", String::as_str);
    let parts: Vec<_> = tour
        .lines()
        .filter_map(|line| Some(line.strip_prefix("//! | `")?.split_once("/` |")?.0))
        .collect();
    if parts.is_empty() {
        return vec![format!("{DIR}/mod.rs: its first comment has no table of parts")];
    }
    let modules = modules(files);
    let (mut found, mut imports) = (Vec::new(), Imports::new());
    for (module, code) in &modules {
        let mut report = |problem: String| found.push(format!("{DIR}/{module}: {problem}"));
        let part = module.split('/').next().unwrap_or_default();
        let Some(level) = parts.iter().position(|known| *known == part) else {
            report(String::from("is in none of the parts that mod.rs lists"));
            continue;
        };
        for form in ["super::*", "http::*", "http as "] {
            if code.contains(form) {
                report(format!("hides what it imports behind `{form}`"));
            }
        }
        for name in names_after("http::", code) {
            // Names in lower case that are no part belong to the crate `http`, as in `http::request`.
            let is_ours = parts.contains(&name) || name.starts_with(char::is_uppercase);
            if is_ours && !parts[level + 1..].contains(&name) {
                report(format!("uses http::{name}, which is not a part below {part}"));
            }
        }
        let parent = module.rsplit_once('/').map(|(parent, _)| parent);
        let used = imports.entry(module.clone()).or_default();
        for name in names_after("super::", code) {
            let Some(parent) = parent.filter(|_| name != "super") else {
                report(String::from("leaves its folder through super"));
                continue;
            };
            let neighbour = format!("{parent}/{name}");
            used.insert(if modules.contains_key(&neighbour) { neighbour } else { parent.into() });
        }
        // A module counts as using the files in its folder.
        if let Some(parent) = parent {
            imports.entry(parent.into()).or_default().insert(module.clone());
        }
    }
    if let Some(circle) = find_circle(imports) {
        found.push(format!("{DIR}: these import each other in a circle: {}", circle.join(" -> ")));
    }
    found
}

/// The code of each module below `http`, without comments and tests.
fn modules(files: &Files) -> BTreeMap<String, String> {
    let module = |(path, text): (&Path, &String)| {
        let name = path.strip_prefix(DIR).ok()?.to_str()?.strip_suffix(".rs")?;
        let lines = text.split("\n#[cfg(test)]\nmod tests {").next()?.lines();
        let code: Vec<_> = lines.filter(|line| !line.trim_start().starts_with("//")).collect();
        let is_checked = name != "mod" && !name.ends_with("/tests");
        is_checked.then(|| (name.trim_end_matches("/mod").to_owned(), code.join("\n")))
    };
    files.iter().map(|(path, text)| (path.as_path(), text)).filter_map(module).collect()
}

/// The first segment of each path that follows `prefix`: `a` and `c` in `prefix::{a::{x, y}, c}`.
fn names_after<'a>(prefix: &str, code: &'a str) -> Vec<&'a str> {
    let first_word = |text: &'a str| {
        let mut words = text.trim_start().split(|c: char| !c.is_alphanumeric() && c != '_');
        words.next().filter(|word| !word.is_empty())
    };
    let mut names = Vec::new();
    for rest in code.match_indices(prefix).map(|(at, _)| &code[at + prefix.len()..]) {
        names.extend(first_word(rest));
        let mut depth = 0;
        for (at, c) in rest.char_indices() {
            depth += i32::from(c == '{') - i32::from(c == '}');
            match (depth, c) {
                (..=0, _) => break,
                (1, '{' | ',') => names.extend(first_word(&rest[at + 1..])),
                _ => {}
            }
        }
    }
    names
}

/// Removes the modules that use no remaining one. Whatever stays leads into a circle.
fn find_circle(mut imports: Imports) -> Option<Vec<String>> {
    loop {
        let remaining: BTreeSet<_> = imports.keys().cloned().collect();
        imports.retain(|_, used| {
            used.retain(|module| remaining.contains(module));
            !used.is_empty()
        });
        if imports.len() == remaining.len() {
            break;
        }
    }
    let mut path = vec![imports.keys().next()?.clone()];
    loop {
        let next = imports[path.last()?].first()?.clone();
        let start = path.iter().position(|module| *module == next);
        path.push(next);
        if let Some(start) = start {
            return Some(path.split_off(start));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn imports_must_point_down_and_form_no_circle() {
        for (file, text, expected) in [
            (
                "top/a.rs",
                "use crate::{http::{low::{X, Y}}, json};\nuse hyper::http::request::Parts;",
                "",
            ),
            ("top/a.rs", "use super::{c::X, d};", ""),
            (
                "low/e.rs",
                "// See `http::top`.\n#[cfg(test)]\nmod tests {\nuse crate::http::top::X;",
                "",
            ),
            ("low/e.rs", "\n#[cfg(test)]\nmod tests;\nuse crate::http::top::X;", "uses http::top"),
            ("low/e.rs", "use super::*;", "hides"),
            ("low/e.rs", "use crate::http as port;", "hides"),
            ("low/e/tests.rs", "use crate::http::top::X;", ""),
            ("low/e.rs", "use crate::http::top::X;", "uses http::top"),
            (
                "low/e.rs",
                "use crate::{\n    http::{\n        top::X,\n    },\n};",
                "uses http::top",
            ),
            ("low/e.rs", "fn f() { crate::http::top::g() }", "uses http::top"),
            ("low/e.rs", "use crate::http::Leads;", "uses http::Leads"),
            ("top/a.rs", "use crate::http::top::b;", "uses http::top"),
            ("low/e.rs", "use super::super::top::X;", "through super"),
            ("low/mod.rs", "use super::top::X;", "through super"),
            ("top/a.rs", "use super::{c::{X, Y}, b};", "top/a -> top/b -> top/a"),
            ("top/c.rs", "use super::b::X;", "top/a -> top/c -> top/b -> top/a"),
            ("top/c.rs", "use super::Reexported;", "top -> top/a -> top/c -> top"),
            ("other.rs", "", "none of the parts"),
            ("mod.rs", "//! No table.", "no table"),
        ] {
            let files = [
                ("mod.rs", "//! | `top/` | x |\n//! | `low/` | y |"),
                ("top/mod.rs", ""),
                ("top/a.rs", "use super::c;"),
                ("top/b.rs", "use super::a::X;"),
                ("top/c.rs", ""),
                ("top/d.rs", ""),
                (file, text),
            ];
            let files = files.map(|(file, text)| (Path::new(DIR).join(file), text.to_owned()));
            let found = rules(&Files::from(files)).join("\n");
            let is_expected =
                if expected.is_empty() { found.is_empty() } else { found.contains(expected) };
            assert!(is_expected, "{file}: {text}: {found}");
        }
    }
}

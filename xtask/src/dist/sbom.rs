//! The software bill of materials, and the licences of all components.
//!
//! cargo-cyclonedx and cargo-about would not shorten this file: their output lacks the C and
//! standard libraries that are linked in, so it would have to be parsed and merged.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Write,
    fs,
    path::Path,
    process::Command,
};

use serde_json::{Value, json};
use xtask::{
    failure::{Failure, Outcome},
    install,
};

use super::support::{output, output_text, read, version, with_path, write};
use super::{cross, program::Arch};

/// The installation directory of these files.
pub(super) const DOC_DIR: &str = "usr/share/doc/tenure";

/// Writes our licences, the list of components (CycloneDX), and the texts of their licences.
pub(super) fn write_all(arch: Arch, dir: &Path) -> Outcome {
    let root = install::workspace();
    let mut copyright = String::from(
        "Tenure may be used under the terms of the MIT licence or of the Apache licence 2.0, as you like.\n\
         What it is made of: parts.json; the licences of these parts: licences.txt\n",
    );
    if arch == Arch::X86_64 {
        copyright.push_str(
            "One of them is the GNU C Library, under the GNU Lesser General Public License 2.1 or later. With the \
             source of Tenure, `cargo xtask dist` links the program with another version of it.\n",
        );
    }
    for file in ["LICENSE-MIT", "LICENSE-APACHE"] {
        let text = with_path(&root, fs::read_to_string(root.join(file)))?;
        let _ = write!(copyright, "\n\n{text}");
    }
    write(&dir.join("copyright"), copyright)?;
    let parts: Vec<_> = linked(arch)?.into_iter().chain(system_libraries(arch)?).collect();
    let components: Vec<_> = parts.iter().map(component).collect();
    let list = json!({
        "bomFormat": "CycloneDX",
        "specVersion": "1.5",
        "version": 1,
        "metadata": { "component": {
            "type": "application", "name": "tenure", "version": version(),
        } },
        "components": components,
    });
    write(&dir.join("parts.json"), format!("{list:#}\n"))?;
    write(&dir.join("licences.txt"), licences(&parts))
}

/// The packages that are linked into the program: no build tools, no tests.
fn linked(arch: Arch) -> Outcome<Vec<Value>> {
    let mut tree = install::cargo();
    tree.args(["tree", "--locked", "--package", "tenure-cli", "--features", "stores"]);
    tree.args(["--edges", "normal", "--prefix", "none", "--format", "{p}"]);
    tree.args(["--target", arch.target()]);
    let names = output(tree.current_dir(install::workspace()))?;
    let names = String::from_utf8_lossy(&names).into_owned();
    let names: BTreeSet<(&str, &str)> = names
        .lines()
        .filter_map(|line| line.split_once(" v"))
        .map(|(name, rest)| (name, rest.split(' ').next().unwrap_or(rest)))
        .collect();
    let mut metadata = install::cargo();
    metadata.args(["metadata", "--locked", "--format-version", "1"]);
    let known = output(metadata.current_dir(install::workspace()))?;
    let known: Value = serde_json::from_slice(&known)
        .map_err(|error| Failure::new("cannot read cargo's metadata", error, "report this"))?;
    let is_linked = |part: &&Value| {
        // Workspace members have no source.
        part["source"].is_string() && names.contains(&(field(part, "name"), field(part, "version")))
    };
    let all = known["packages"].as_array().into_iter().flatten();
    Ok(all.filter(is_linked).cloned().collect())
}

/// Statically linked libraries that cargo does not list.
fn system_libraries(arch: Arch) -> Outcome<Vec<Value>> {
    let library = |name: &str, version: &str, licence: &str, file: &Path| -> Outcome<Value> {
        let text = String::from_utf8_lossy(&read(file)?).into_owned();
        Ok(json!({ "name": name, "version": version, "license": licence, "text": text }))
    };
    let mut libraries = match arch {
        Arch::X86_64 => {
            let version = output_text(Command::new("getconf").arg("GNU_LIBC_VERSION"))?;
            let text = Path::new("/usr/share/common-licenses/LGPL-2.1");
            vec![library("glibc", version.trim_start_matches("glibc "), "LGPL-2.1-or-later", text)?]
        }
        Arch::Arm64 => {
            let zig = cross::zig_dir()?;
            let zig_version = output_text(cross::zig()?.arg("version"))?;
            let llvm_licence = "Apache-2.0 WITH LLVM-exception";
            let llvm_text = zig.join("lib/libunwind/LICENSE.TXT");
            vec![
                library("musl", cross::MUSL_VERSION, "MIT", &zig.join("lib/libc/musl/COPYRIGHT"))?,
                library("zig-runtime", &zig_version, "MIT", &zig.join("LICENSE"))?,
                library("zig-libunwind", &zig_version, llvm_licence, &llvm_text)?,
            ]
        }
    };
    libraries.push(json!({
        "name": "rust-std",
        "version": cross::rust_version()?,
        "license": "MIT OR Apache-2.0",
        "authors": ["the Rust project"],
    }));
    Ok(libraries)
}

fn field<'a>(part: &'a Value, key: &str) -> &'a str {
    part[key].as_str().unwrap_or_default()
}

/// The SPDX expression. Older packages write `/` for `OR`.
fn spdx(part: &Value) -> String {
    field(part, "license").replace(" / ", "/").replace('/', " OR ")
}

fn component(part: &Value) -> Value {
    let name = field(part, "name");
    let version = field(part, "version");
    let kind = if part["source"].is_string() { "cargo" } else { "generic" };
    json!({
        "type": "library",
        "name": name,
        "version": version,
        "purl": format!("pkg:{kind}/{name}@{version}"),
        "licenses": [{ "expression": spdx(part) }],
    })
}

/// Each text once, under the names of all parts that have it, and then the parts without one.
fn licences(parts: &[Value]) -> String {
    let mut texts: BTreeMap<String, Vec<String>> = BTreeMap::new();
    let mut without = String::new();
    for part in parts {
        let names = format!("{} {}", field(part, "name"), field(part, "version"));
        let own = licence_texts(part);
        if own.is_empty() {
            let authors = part["authors"].as_array().into_iter().flatten();
            let authors: Vec<_> = authors.filter_map(Value::as_str).collect();
            let _ = writeln!(without, "{names}: {} ({})", spdx(part), authors.join(", "));
        }
        for text in own {
            texts.entry(text).or_default().push(names.clone());
        }
    }
    let mut all = String::new();
    for (text, names) in texts {
        let _ = write!(all, "{}\n\n{text}\n\n{}\n\n", names.join(", "), "-".repeat(72));
    }
    let _ = write!(
        all,
        "These come without a text. Their authors give them under the terms that are named here; the \
         texts are in the file `copyright`.\n\n{without}"
    );
    all
}

fn licence_texts(part: &Value) -> Vec<String> {
    if let Some(text) = part["text"].as_str() {
        return vec![text.trim().to_owned()];
    }
    let files = Path::new(field(part, "manifest_path")).parent().map(fs::read_dir);
    let files = files.into_iter().flatten().flatten().flatten();
    let files = files.filter(|file| {
        let name = file.file_name().to_string_lossy().to_uppercase();
        ["LICEN", "COPYING", "NOTICE"].iter().any(|word| name.starts_with(word))
    });
    let texts = files.filter_map(|file| fs::read_to_string(file.path()).ok());
    texts.map(|text| text.trim().to_owned()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn licences_are_listed_as_spdx_expressions() {
        let old = json!({
            "name": "old", "version": "1.0.0", "license": "MIT/Apache-2.0", "authors": ["A. Uthor"],
        });
        let libc = json!({
            "name": "libc", "version": "2", "license": "LGPL-2.1-or-later", "text": "You may.\n",
        });
        assert_eq!(component(&old)["licenses"][0]["expression"], "MIT OR Apache-2.0");
        assert_eq!(component(&libc)["purl"], "pkg:generic/libc@2");
        let all = licences(&[old, libc]);
        assert!(all.starts_with("libc 2\n\nYou may.\n\n---"), "{all}");
        assert!(all.ends_with("old 1.0.0: MIT OR Apache-2.0 (A. Uthor)\n"), "{all}");
    }
}

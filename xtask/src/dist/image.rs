//! The container image, as an OCI image layout: only the binary and its licences. One name stands
//! for an index of the images of all architectures.

use std::{
    env, fs,
    os::unix::fs::PermissionsExt,
    path::Path,
    process::{self, Command},
};

use serde_json::{Value, json};
use xtask::{failure::Outcome, install};

use super::support::{output, output_text, run_checked, scratch_dir, version, with_path, write};
use super::{
    check, contents,
    program::{Arch, Program},
    sbom,
    tree::tar,
};

const INDEX: &str = "application/vnd.oci.image.index.v1+json";
const MANIFEST: &str = "application/vnd.oci.image.manifest.v1+json";
const CONFIG: &str = "application/vnd.oci.image.config.v1+json";
const LAYER: &str = "application/vnd.oci.image.layer.v1.tar";

pub(super) fn make(programs: &[&Program], out: &Path) -> Outcome {
    let layout = scratch_dir("image")?;
    let manifests = programs.iter().map(|program| add_image(&layout, program));
    let manifests = manifests.collect::<Outcome<Vec<_>>>()?;
    let platforms = json!({ "schemaVersion": 2, "mediaType": INDEX, "manifests": manifests });
    // `podman load` accepts only one entry in index.json, so the platforms are in a nested index.
    let mut platforms = blob(&layout, INDEX, platforms.to_string().as_bytes())?;
    platforms["annotations"] = json!({ "org.opencontainers.image.ref.name": name() });
    let index = json!({ "schemaVersion": 2, "mediaType": INDEX, "manifests": [platforms] });
    write(&layout.join("index.json"), index.to_string())?;
    write(&layout.join("oci-layout"), r#"{"imageLayoutVersion":"1.0.0"}"#)?;
    let file = out.join(format!("tenure-{}-image.tar", version()));
    run_checked(tar(&layout).arg("--file").arg(&file).arg("."))?;
    if install::find("podman").is_none() {
        println!("    skipped, because podman is missing: loading the image");
        return Ok(());
    }
    programs.iter().try_for_each(|program| check_with_podman(&file, program.arch))
}

fn name() -> String {
    format!("localhost/tenure:{}", version())
}

/// Adds the image of one architecture and returns the descriptor of its manifest.
fn add_image(layout: &Path, program: &Program) -> Outcome<Value> {
    let arch = program.arch;
    let root = scratch_dir(&format!("image-root-{arch}"))?;
    program.copy_to(&root.join("tenure"))?;
    sbom::write_all(arch, &root.join(sbom::DOC_DIR))?;
    // World-writable, because the container may run as any user.
    for dir in ["tmp", "data"] {
        let dir = root.join(dir);
        with_path(&dir, fs::create_dir_all(&dir))?;
        with_path(&dir, fs::set_permissions(&dir, fs::Permissions::from_mode(0o1777)))?;
    }
    if arch == Arch::X86_64 {
        check::container(&root)?;
    }
    let layer = blob(layout, LAYER, &output(tar(&root).args(["--file", "-", "."]))?)?;
    let config = json!({
        "architecture": arch.debian_name(),
        "os": "linux",
        "config": {
            "User": "65532:65532",
            "Entrypoint": ["/tenure"],
            "Env": ["HOME=/tmp", "PATH=/"],
            "WorkingDir": "/",
            "Labels": {
                "org.opencontainers.image.title": "tenure",
                "org.opencontainers.image.version": version(),
                "org.opencontainers.image.licenses": "MIT OR Apache-2.0",
            },
        },
        "rootfs": { "type": "layers", "diff_ids": [layer["digest"]] },
    });
    let config = blob(layout, CONFIG, config.to_string().as_bytes())?;
    let manifest = json!({
        "schemaVersion": 2,
        "mediaType": MANIFEST,
        "config": config,
        "layers": [layer],
    });
    let mut descriptor = blob(layout, MANIFEST, manifest.to_string().as_bytes())?;
    descriptor["platform"] = json!({ "architecture": arch.debian_name(), "os": "linux" });
    Ok(descriptor)
}

/// Has Podman pick an architecture from the archive, into a temporary store.
fn check_with_podman(file: &Path, arch: Arch) -> Outcome {
    println!("    the image for {arch}, loaded by Podman");
    // Not under the target directory: Podman limits this path to 50 characters.
    let store = env::temp_dir().join(format!("tenure-image-{}", process::id()));
    let podman = || {
        let mut podman = Command::new("podman");
        podman.arg("--root").arg(store.join("root")).arg("--runroot").arg(store.join("run"));
        podman.arg("--tmpdir").arg(store.join("tmp"));
        podman.args(["--storage-driver=vfs", "--events-backend=none", "--cgroup-manager=cgroupfs"]);
        podman
    };
    let mut load = podman();
    match arch {
        Arch::X86_64 => load.args(["load", "--quiet", "--input"]).arg(file),
        // `load` always picks the architecture of this machine.
        Arch::Arm64 => {
            let source = format!("oci-archive:{}", file.display());
            load.args(["pull", "--quiet", "--arch", arch.debian_name(), &source])
        }
    };
    let loaded = run_checked(&mut load).and_then(|()| {
        output_text(podman().args(["image", "inspect", "--format={{.Architecture}}", &name()]))
    });
    let _ = fs::remove_dir_all(&store);
    contents::expect(file, "architecture", &loaded?, arch.debian_name())
}

/// Stores a blob under its digest and returns its descriptor.
fn blob(image: &Path, kind: &str, bytes: &[u8]) -> Outcome<Value> {
    let temp = image.join("draft");
    write(&temp, bytes)?;
    let sum = output(Command::new("sha256sum").arg(&temp))?;
    let sum = String::from_utf8_lossy(&sum).split_whitespace().next().unwrap_or("").to_owned();
    let path = image.join("blobs/sha256").join(&sum);
    write(&path, bytes)?;
    with_path(&temp, fs::remove_file(&temp))?;
    Ok(json!({ "mediaType": kind, "digest": format!("sha256:{sum}"), "size": bytes.len() }))
}

//! The container image, as an OCI image layout: only the binary and its licences.

use std::{
    fs,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    process::Command,
};

use serde_json::{Value, json};
use xtask::failure::Outcome;

use super::{check, output, run_checked, sbom, tree::tar, version, with_path, write};

const MANIFEST: &str = "application/vnd.oci.image.manifest.v1+json";
const CONFIG: &str = "application/vnd.oci.image.config.v1+json";
const LAYER: &str = "application/vnd.oci.image.layer.v1.tar";

pub(super) fn make(program: &Path, out: &Path) -> Outcome<PathBuf> {
    println!("==> the container image");
    let image = out.join("image");
    let root = out.join("image-root");
    let tenure = root.join("tenure");
    write(&tenure, with_path(program, fs::read(program))?)?;
    with_path(&tenure, fs::set_permissions(&tenure, fs::Permissions::from_mode(0o755)))?;
    sbom::write_all(&root.join(sbom::DOC_DIR))?;
    // World-writable, because the container may run as any user.
    for dir in ["tmp", "data"] {
        let dir = root.join(dir);
        with_path(&dir, fs::create_dir_all(&dir))?;
        with_path(&dir, fs::set_permissions(&dir, fs::Permissions::from_mode(0o1777)))?;
    }
    check::container(&root)?;
    let layer = out.join("layer.tar");
    run_checked(tar(&root).arg("--file").arg(&layer).arg("."))?;
    let layer = blob(&image, LAYER, &with_path(&layer, fs::read(&layer))?)?;
    let config = json!({
        "architecture": "amd64",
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
    let config = blob(&image, CONFIG, config.to_string().as_bytes())?;
    let manifest = json!({
        "schemaVersion": 2,
        "mediaType": MANIFEST,
        "config": config,
        "layers": [layer],
    });
    let mut manifest = blob(&image, MANIFEST, manifest.to_string().as_bytes())?;
    manifest["annotations"] =
        json!({ "org.opencontainers.image.ref.name": format!("localhost/tenure:{}", version()) });
    let index = json!({ "schemaVersion": 2, "manifests": [manifest] });
    write(&image.join("index.json"), index.to_string())?;
    write(&image.join("oci-layout"), r#"{"imageLayoutVersion":"1.0.0"}"#)?;
    let file = out.join(format!("tenure-{}-image.tar", version()));
    run_checked(tar(&image).arg("--file").arg(&file).arg("."))?;
    for dir in [image, root] {
        with_path(&dir, fs::remove_dir_all(&dir))?;
    }
    let layer = out.join("layer.tar");
    with_path(&layer, fs::remove_file(&layer))?;
    Ok(file)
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

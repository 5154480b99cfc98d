//! The steps that make packages, except the image.

use std::{path::Path, process::Command};

use xtask::{failure::Outcome, install};

use super::support::{output_text, run_checked, run_script, scratch_dir, version};
use super::{check, contents, deb, program::Program, sbom, tree};

/// The bare program, the archive and the Debian package.
pub(super) fn system(program: &Program, out: &Path) -> Outcome {
    let arch = program.arch;
    let bare =
        program.copy_to(&out.join(format!("tenure-{}-linux-{}", version(), arch.machine())))?;
    let version_line = output_text(bare.command()?.arg("version"))?;
    let actual_version = version_line.split_whitespace().nth(1).unwrap_or_default();
    contents::expect(&program.path, "version", actual_version, version())?;
    let stage = scratch_dir(&format!("stage-{arch}"))?;
    tree::make(program, &stage)?;
    contents::archive(&tree::archive(arch, &stage, out)?, program)?;
    contents::deb(&deb::make(arch, &stage, out)?, program)
}

/// The program as packages for pip and npm.
pub(super) fn tenure_node(programs: &[&Program], out: &Path) -> Outcome {
    let notices = scratch_dir("notices")?;
    for program in programs {
        sbom::write_all(program.arch, &notices.join(program.arch.machine()))?;
    }
    let dir = out.join("tenure-node");
    let mut build = Command::new(install::workspace().join("clients/program/build"));
    build.arg("--out").arg(&dir).arg("--notices").arg(notices);
    run_checked(build.args(programs.iter().map(|program| &program.path)))?;
    for program in programs {
        contents::wheel(&dir, program)?;
        contents::npm(&dir, program)?;
    }
    Ok(())
}

/// The packages for Python, Node, Java and Go.
pub(super) fn clients(out: &Path) -> Outcome {
    install::client_toolchains()?;
    let args = [Path::new(version()), &out.join("clients"), &scratch_dir("clients")?];
    run_script("packaging/clients/build.sh", &args)
}

/// The manifests and the Helm chart.
pub(super) fn kubernetes(out: &Path) -> Outcome {
    check::kubernetes()?;
    tree::copy_dir("packaging/kubernetes", &out.join("kubernetes"))?;
    let helm = install::helm()?;
    let source = install::workspace().join("packaging/helm/tenure");
    let dir = out.join("helm");
    run_checked(Command::new(&helm).arg("package").arg(source).arg("--destination").arg(&dir))?;
    let chart = dir.join(format!("tenure-{}.tgz", version()));
    run_checked(Command::new(&helm).args(["lint", "--strict"]).arg(chart))
}

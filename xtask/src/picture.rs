//! `cargo xtask picture`: records the README's picture from a real failover in `tenure dev`.

mod svg;

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};
use std::{env, fs, thread};

use clap::Args;
use xtask::failure::{Failure, Outcome};
use xtask::install;

const PICTURE: &str = "docs/pictures/dev.svg";
const COLUMNS: usize = 100;
const ROWS: usize = 19;
/// How long to wait for the screen to show an expected text.
const SCREEN_TIMEOUT: Duration = Duration::from_secs(30);

/// Options of `cargo xtask picture`.
#[derive(Args)]
pub(crate) struct PictureArgs {
    /// The program to record; use an optimized build, since the picture shows failover times
    #[arg(long, value_name = "FILE", default_value = "tenure")]
    program: PathBuf,
}

/// Starts `tenure dev` in a terminal, kills the leader, and saves the screens before and after.
pub(crate) fn run(args: &PictureArgs) -> Outcome {
    install::debian_program("tmux", "tmux", "recording a terminal")?;
    let dir = env::temp_dir().join("tenure-demo");
    fs::create_dir(&dir).map_err(|error| failure(format!("{}: {error}", dir.display())))?;
    let terminal = Terminal { socket: dir.with_extension("tmux") };
    let screens = record(&terminal, &args.program, &dir);
    terminal.close();
    let _ = fs::remove_dir_all(&dir);
    let picture = svg::render(&screens?, COLUMNS);
    fs::write(install::workspace().join(PICTURE), picture).map_err(failure)?;
    println!("{PICTURE}");
    Ok(())
}

fn record(terminal: &Terminal, program: &Path, dir: &Path) -> Outcome<[String; 2]> {
    let mut start = terminal.tmux(&["new-session", "-d"]);
    start.args(["-x", &COLUMNS.to_string(), "-y", &ROWS.to_string()]);
    output(start.arg(program).args(["dev", "--dir"]).arg(dir))?;
    let before = terminal.wait_for("first leader")?;
    output(&mut terminal.tmux(&["send-keys", "k"]))?;
    Ok([before, terminal.wait_for("→")?])
}

/// A tmux server of its own, with one window.
struct Terminal {
    socket: PathBuf,
}

impl Terminal {
    fn tmux(&self, args: &[&str]) -> Command {
        let mut command = Command::new("tmux");
        command.args(["-u", "-f", "/dev/null", "-S"]).arg(&self.socket).args(args);
        command.env_remove("NO_COLOR").env_remove("TENURE_URL").envs([install::NO_CLIENT_ENV]);
        command
    }

    /// Waits until the screen shows `text`, and returns the screen with its escape sequences.
    fn wait_for(&self, text: &str) -> Outcome<String> {
        let capture = || output(&mut self.tmux(&["capture-pane", "-e", "-p"]));
        let deadline = Instant::now() + SCREEN_TIMEOUT;
        while !capture()?.contains(text) {
            if Instant::now() > deadline {
                return Err(failure(format!("the screen did not show {text:?}")));
            }
            thread::sleep(Duration::from_millis(200));
        }
        // Let every node's row catch up.
        thread::sleep(Duration::from_secs(2));
        capture()
    }

    /// Quits `tenure dev`, and waits for it. The tmux server exits with its last window.
    fn close(&self) {
        let deadline = Instant::now() + SCREEN_TIMEOUT;
        while output(&mut self.tmux(&["send-keys", "q"])).is_ok() && Instant::now() < deadline {
            thread::sleep(Duration::from_millis(200));
        }
        let _ = output(&mut self.tmux(&["kill-server"]));
        let _ = fs::remove_file(&self.socket);
    }
}

fn output(command: &mut Command) -> Outcome<String> {
    let result = command.output().map_err(failure)?;
    if !result.status.success() {
        return Err(failure(String::from_utf8_lossy(&result.stderr).trim()));
    }
    Ok(String::from_utf8_lossy(&result.stdout).into_owned())
}

fn failure(reason: impl std::fmt::Display) -> Failure {
    Failure::new("cannot record the picture", reason, "check that `PROGRAM dev` runs in a terminal")
}

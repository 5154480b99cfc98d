//! A candidate that uses only the crate `tenure` and `std`, so that it also builds for Windows and
//! macOS. There this file is a program of its own. `tests/stores/portable.rs` runs it.
//!
//! `portable ELECTION ID TTL_MS` takes its store from the environment. It prints
//! `ID waiting` once it contends, `ID leads TOKEN` repeatedly while it leads, and `ID lost` after a
//! loss. It hands over and exits when its stdin is closed.

#![allow(clippy::print_stdout)] // events are reported on stdout

use std::{env, error::Error, io, thread, time::Duration};

use tenure::{Elector, blocking::wait};

const WORK_INTERVAL: Duration = Duration::from_millis(20);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

pub(crate) fn main() -> Result<(), Box<dyn Error>> {
    let args: Vec<String> = env::args().skip(1).collect();
    let [.., election, id, ttl_ms] = args.as_slice() else {
        return Err("usage: portable ELECTION ID TTL_MS".into());
    };
    let builder = Elector::builder()
        .ttl(Duration::from_millis(ttl_ms.parse()?))
        .timeout(REQUEST_TIMEOUT)
        .remember_clusters_in("clusters")
        .wait_for_store(true);
    let elector = wait(builder.connect_from_env()).map_err(|error| error.to_string())?;
    let stdin_reader = thread::spawn(|| io::copy(&mut io::stdin(), &mut io::sink()));

    let mut campaign = elector.candidate(election, id).start()?;
    println!("{id} waiting");
    let leadership = wait(campaign.elected())?;
    while !stdin_reader.is_finished() {
        let Ok(token) = leadership.check() else {
            println!("{id} lost");
            break;
        };
        println!("{id} leads {token}");
        thread::sleep(WORK_INTERVAL);
    }
    drop(leadership);
    wait(campaign.withdraw(REQUEST_TIMEOUT));
    Ok(())
}

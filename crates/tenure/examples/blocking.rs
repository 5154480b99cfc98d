//! Leading without `async`: `cargo run -p tenure --example blocking [URL] [STEPS]`.
#![allow(clippy::print_stdout)] // examples print their results

use std::{thread::sleep, time::Duration};

use tenure::{Error, blocking::Elector};

fn main() -> Result<(), Error> {
    let mut args = std::env::args().skip(1);
    let url = args.next().unwrap_or_else(|| String::from("mem://blocking"));
    let steps: u32 = args.next().and_then(|steps| steps.parse().ok()).unwrap_or(3);
    let builder = tenure::Elector::builder().ttl(Duration::from_secs(2));
    let elector = Elector::with(builder, &url)?;
    let name = format!("pid-{}", std::process::id());
    elector.candidate("examples/blocking", &name).run(|lead| {
        println!("leading with token {}", lead.token());
        for step in 1..=steps {
            // A thread cannot be cancelled, so it has to check before each step.
            let token = lead.check()?;
            println!("step {step} under token {token}");
            sleep(Duration::from_millis(100));
        }
        Ok::<_, Error>(())
    })?;
    println!("now: {:?}", elector.leader("examples/blocking")?.view);
    Ok(())
}

//! Passes a `FileGate` from a separate process: `testkit-candidate gate FILE TOKEN [hold]`.
//!
//! Exits with 0 if the token is admitted and 1 otherwise. With `lease`, it prints `entered` and
//! holds the gate until it is killed.

use tenure::{Token, fence::FileGate};

pub(crate) fn run(arguments: &[String]) -> Result<(), Box<dyn std::error::Error>> {
    let [file, token, rest @ ..] = arguments else {
        return Err("usage: testkit-candidate gate FILE TOKEN [hold]".into());
    };
    let gate = FileGate::open(file)?;
    let guard = gate.enter(Token::new(token.parse()?)).map_err(|error| error.to_string())?;
    if rest.first().is_some_and(|option| option == "hold") {
        println!("entered");
        loop {
            std::thread::park();
        }
    }
    drop(guard);
    Ok(())
}

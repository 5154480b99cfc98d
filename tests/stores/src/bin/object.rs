//! A leader that writes an object: `testkit-candidate object PLACE KEY TOKEN CONTENT`.
//!
//! It reads the object, prints `ready`, and waits for a line on stdin before it writes. This lets a
//! test pause it indefinitely between its last check and the write. Exits with 0 if it wrote.

use std::{io, sync::Once};

use tenure::{
    Token,
    fence::{
        ObjectGate, ObjectStore,
        object::{Condition, Object, Written},
    },
};
use tenure_testkit::servers::Bucket;

/// A bucket that blocks on stdin before its first write.
struct PausingBucket(Bucket, Once);

impl ObjectStore for PausingBucket {
    type Error = io::Error;

    async fn read(&self, key: &str) -> io::Result<Option<Object>> {
        self.0.read(key).await
    }

    async fn write(&self, key: &str, body: Vec<u8>, condition: Condition) -> io::Result<Written> {
        self.1.call_once(|| {
            println!("ready");
            // Also continue on EOF.
            let _ = io::stdin().read_line(&mut String::new());
        });
        self.0.write(key, body, condition).await
    }
}

#[tokio::main(flavor = "current_thread")]
pub(crate) async fn run(arguments: &[String]) -> Result<(), Box<dyn std::error::Error>> {
    let [location, key, token, content] = arguments else {
        return Err("usage: testkit-candidate object PLACE KEY TOKEN CONTENT".into());
    };
    let bucket = Bucket::from_location(location).ok_or("PLACE must be PORT/BUCKET")?;
    let gate = ObjectGate::new(PausingBucket(bucket, Once::new()));
    let written = gate.put(key, Token::new(token.parse()?), content.as_bytes()).await;
    written.map_err(|error| error.to_string().into())
}

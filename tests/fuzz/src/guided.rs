//! The coverage-guided search: libFuzzer, through bolero.

use std::{env, fs, panic::AssertUnwindSafe, path::PathBuf, time::Duration};

use crate::Fuzzer;

/// In a target with an envelope, an input that begins with this byte is not wrapped.
const RAW: u8 = 0;
const WRAPPED: u8 = 1;

impl Fuzzer<'_> {
    /// Writes the corpus and the dictionary to where `cargo xtask fuzz` has pointed libFuzzer, and
    /// hands this process over to it.
    pub(crate) fn search(&self, check: impl FnMut(&[u8]) -> bool) {
        let dir = PathBuf::from(env::var_os("TENURE_FUZZ_DIR").expect("set by cargo xtask fuzz"));
        let write = |name: &str, bytes: &[u8]| fs::write(dir.join(name), bytes).expect(name);
        for (index, payload) in self.corpus.iter().enumerate() {
            let name = format!("corpus/seed-{index}");
            if self.envelope.is_some() {
                write(&name, &[&[WRAPPED], &payload[..]].concat());
                write(&format!("{name}-raw"), &[vec![RAW], self.wrap(payload)].concat());
            } else {
                write(&name, payload);
            }
        }
        let escape =
            |token: &str| String::from_iter(token.bytes().map(|it| format!("\\x{it:02x}")));
        let tokens = self.dictionary.iter().filter(|token| !token.is_empty());
        let lines = tokens.map(|token| format!("\"{}\"\n", escape(token)));
        // libFuzzer refuses an empty file.
        write("dictionary", format!("# tokens\n{}", String::from_iter(lines)).as_bytes());

        let mut state = AssertUnwindSafe((self, check));
        bolero::check!().with_shrink_time(Duration::ZERO).for_each(move |input: &[u8]| {
            let (fuzzer, check) = &mut *state;
            match input.split_first().filter(|_| fuzzer.envelope.is_some()) {
                None => check(input),
                Some((&RAW, input)) => check(input),
                Some((_, payload)) => check(&fuzzer.wrap(payload)),
            };
        });
    }
}

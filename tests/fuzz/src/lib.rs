//! A seeded mutation fuzzer that needs no instrumented build.
//!
//! A target is a test named `fuzz_NAME`. It gives [`Fuzzer`] a corpus of valid inputs and a
//! function that parses one input. Each input depends only on the corpus and one seed, so the corpus
//! must be the same in every run. An input fails if it panics, hangs or allocates too much.
//!
//! A plain test run tries a fixed range of seeds. `cargo xtask fuzz` changes that with:
//!
//! | variable | meaning |
//! |---|---|
//! | `TENURE_FUZZ_SEED` | the first seed; without `TENURE_FUZZ_SECONDS`, the only one |
//! | `TENURE_FUZZ_SECONDS` | how much CPU time to use, so that a busy machine does not shorten the run |
//! | `TENURE_FUZZ_PROGRESS` | a file that holds the current seed, in case the process aborts |

mod message_pack;
mod mutate;
mod url;
mod watchdog;

use std::{
    env,
    fs::File,
    io::{Seek, Write},
    time::Duration,
};

use rustix::time::ClockId;
use tenure_world::Rng;

pub use message_pack::split_values;
use mutate::Mutator;
pub use url::{fuzz_store_urls, is_local_url};
use watchdog::{Watchdog, cpu_time};

/// One input may allocate this many bytes at once, plus [`MAX_BYTES_PER_INPUT_BYTE`].
const MAX_BASE_BYTES: u64 = 1 << 20;
/// Two bytes can encode an empty struct in a list, and a growing list briefly needs three times its
/// length.
const MAX_BYTES_PER_INPUT_BYTE: u64 = 256;
/// A target whose inputs parse less often than this hardly tests what follows its first check.
const MIN_PARSED_PERCENT: u64 = 5;

/// The syntax of a corpus, which selects mutations that tend to preserve it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Format {
    /// A sequence of MessagePack values.
    MessagePack,
    /// JSON, URLs and other text.
    Text,
    /// Anything else.
    Binary,
}

/// Adds lengths and checksums to a payload.
type Envelope<'a> = Box<dyn Fn(&[u8]) -> Vec<u8> + 'a>;

/// The configuration of one target.
pub struct Fuzzer<'a> {
    mutator: Mutator<'a>,
    envelope: Option<Envelope<'a>>,
    quick_inputs: u64,
}

impl<'a> Fuzzer<'a> {
    /// Creates a fuzzer that mutates these valid inputs.
    pub fn new<T: Into<Vec<u8>>>(format: Format, corpus: impl IntoIterator<Item = T>) -> Self {
        let corpus = corpus.into_iter().map(Into::into).collect();
        let mutator = Mutator { format, corpus, dictionary: &[] };
        Self { mutator, envelope: None, quick_inputs: 2000 }
    }

    /// Sets tokens that have a meaning to the parser.
    #[must_use]
    pub fn dictionary(mut self, tokens: &'a [&'a str]) -> Self {
        self.mutator.dictionary = tokens;
        self
    }

    /// Makes the corpus a list of payloads. `wrap` adds lengths and checksums after the mutation, so
    /// that it reaches the decoder behind them. Some inputs are mutated again afterwards.
    #[must_use]
    pub fn envelope(self, wrap: impl Fn(&[u8]) -> Vec<u8> + 'a) -> Self {
        Self { envelope: Some(Box::new(wrap)), ..self }
    }

    /// Sets the number of inputs in a plain test run.
    #[must_use]
    pub fn quick_inputs(self, quick_inputs: u64) -> Self {
        Self { quick_inputs, ..self }
    }

    /// Calls `parse` with mutated inputs. It returns whether the input was accepted, and panics if
    /// a property does not hold.
    ///
    /// # Panics
    /// If an input fails, the corpus is not valid, or too few inputs are accepted.
    #[allow(clippy::print_stdout)]
    pub fn run(self, mut parse: impl FnMut(&[u8]) -> bool) {
        for payload in &self.mutator.corpus {
            let input = self.wrap(payload);
            assert!(parse(&input), "the corpus has an invalid input: {}", input.escape_ascii());
        }
        let first_seed = number_from_env("TENURE_FUZZ_SEED");
        let cpu_budget = number_from_env("TENURE_FUZZ_SECONDS").map(Duration::from_secs);
        let cpu_used = || cpu_time(ClockId::ThreadCPUTime);
        let is_replay = first_seed.is_some() && cpu_budget.is_none();
        let max_inputs = if is_replay { 1 } else { self.quick_inputs };
        let mut progress_file = env::var_os("TENURE_FUZZ_PROGRESS")
            .map(|path| File::create(path).expect("the progress file can be created"));
        let watchdog = Watchdog::start();
        let mut input_count = 0;
        let mut parsed_count = 0;
        while cpu_budget.map_or(input_count < max_inputs, |budget| cpu_used() < budget) {
            let seed = first_seed.unwrap_or(0) + input_count;
            let input = self.generate(seed);
            if is_replay {
                println!("input: b\"{}\"", input.escape_ascii());
            }
            if let Some(file) = &mut progress_file {
                let written = file.rewind().and_then(|()| file.write_all(&seed.to_le_bytes()));
                written.expect("the progress file can be written");
            }
            watchdog.watch(seed, &input, || {
                let allocated = allocation_counter::measure(|| {
                    parsed_count += u64::from(parse(&input));
                });
                let limit = MAX_BASE_BYTES + MAX_BYTES_PER_INPUT_BYTE * input.len() as u64;
                let peak = allocated.bytes_max;
                assert!(peak <= limit, "{} bytes of input allocated {peak} bytes", input.len());
            });
            input_count += 1;
        }
        let percent = parsed_count * 100 / input_count.max(1);
        let seconds = cpu_used().as_secs_f32();
        println!("fuzzed {input_count} inputs, {percent} % parsed, {seconds:.1} CPU seconds");
        assert!(is_replay || percent >= MIN_PARSED_PERCENT, "too few inputs were parsed");
    }

    fn generate(&self, seed: u64) -> Vec<u8> {
        let mut rng = Rng::new(seed);
        let mut input = self.wrap(&self.mutator.generate(&mut rng));
        if self.envelope.is_some() && rng.percent(15) {
            self.mutator.mutate_bytes(&mut input, &mut rng);
        }
        input
    }

    fn wrap(&self, payload: &[u8]) -> Vec<u8> {
        self.envelope.as_ref().map_or_else(|| payload.to_vec(), |wrap| wrap(payload))
    }
}

fn number_from_env(name: &str) -> Option<u64> {
    let text = env::var(name).ok()?;
    Some(text.parse().unwrap_or_else(|error| panic!("{name}={text}: {error}")))
}

#[cfg(test)]
mod tests {
    use std::hint::black_box;

    use super::*;

    /// One length byte and a body.
    fn fuzzer() -> Fuzzer<'static> {
        Fuzzer::new(Format::Binary, [b"\x03abc"])
    }

    #[test]
    #[should_panic(expected = "out of range")]
    fn unchecked_length_is_found() {
        fuzzer().run(|input| {
            input.split_first().is_some_and(|(length, body)| body[..*length as usize].is_ascii())
        });
    }

    #[test]
    #[should_panic(expected = "bytes of input allocated")]
    fn allocation_by_declared_length_is_found() {
        fuzzer().run(|input| {
            let length = usize::from(input.first().copied().unwrap_or(0));
            black_box(Vec::<u8>::with_capacity(length << 16)).is_empty()
        });
    }

    #[test]
    #[should_panic(expected = "too few inputs")]
    fn target_that_rejects_every_mutation_fails() {
        let corpus_input: Vec<u8> = (0..=u8::MAX).collect();
        Fuzzer::new(Format::Binary, [corpus_input.clone()]).run(|input| input == corpus_input);
    }
}

//! Connects the fuzz targets to libFuzzer, or to a quick seeded run.
//!
//! A target is a test named `fuzz_NAME`. It gives [`Fuzzer`] a corpus of valid inputs and a
//! function that parses one input. An input fails if it panics or allocates too much.
//!
//! `cargo xtask fuzz` builds the targets with coverage instrumentation, and libFuzzer then chooses
//! the inputs. In any other build a target tries a fixed set of small edits to its corpus.

#[cfg(fuzzing_libfuzzer)]
mod guided;
#[cfg(not(fuzzing_libfuzzer))]
mod quick;
mod url;

pub use url::{fuzz_store_urls, is_local_url};

/// One input may allocate this many bytes at once, plus [`MAX_BYTES_PER_INPUT_BYTE`].
const MAX_BASE_BYTES: u64 = 1 << 20;
/// Two bytes can encode an empty struct in a list, and a growing list briefly needs three times its
/// length.
const MAX_BYTES_PER_INPUT_BYTE: u64 = 256;

/// Adds lengths and checksums to a payload.
type Envelope<'a> = Box<dyn Fn(&[u8]) -> Vec<u8> + 'a>;

/// The configuration of one target.
pub struct Fuzzer<'a> {
    corpus: Vec<Vec<u8>>,
    dictionary: &'a [&'a str],
    envelope: Option<Envelope<'a>>,
    #[cfg_attr(fuzzing_libfuzzer, allow(dead_code))]
    quick_inputs: u64,
}

impl<'a> Fuzzer<'a> {
    /// Creates a fuzzer that mutates these valid inputs.
    pub fn new<T: Into<Vec<u8>>>(corpus: impl IntoIterator<Item = T>) -> Self {
        let corpus = corpus.into_iter().map(Into::into).collect();
        Self { corpus, dictionary: &[], envelope: None, quick_inputs: 2000 }
    }

    /// Sets tokens that have a meaning to the parser.
    #[must_use]
    pub fn dictionary(self, dictionary: &'a [&'a str]) -> Self {
        Self { dictionary, ..self }
    }

    /// Makes the corpus a list of payloads. `wrap` adds lengths and checksums after the mutation, so
    /// that it reaches the decoder behind them. Some inputs are mutated after that instead.
    #[must_use]
    pub fn envelope(self, wrap: impl Fn(&[u8]) -> Vec<u8> + 'a) -> Self {
        Self { envelope: Some(Box::new(wrap)), ..self }
    }

    /// Sets the number of inputs in the quick run.
    #[must_use]
    pub fn quick_inputs(self, quick_inputs: u64) -> Self {
        Self { quick_inputs, ..self }
    }

    /// Calls `parse` with mutated inputs. It returns whether the input was accepted, and panics if
    /// a property does not hold.
    ///
    /// # Panics
    /// If an input fails, the corpus is not valid, or the quick run accepts too few inputs.
    pub fn run(self, mut parse: impl FnMut(&[u8]) -> bool) {
        for payload in &self.corpus {
            let input = self.wrap(payload);
            assert!(parse(&input), "the corpus has an invalid input: {}", input.escape_ascii());
        }
        self.search(|input| {
            let mut is_accepted = false;
            let peak = allocation_counter::measure(|| is_accepted = parse(input)).bytes_max;
            let limit = MAX_BASE_BYTES + MAX_BYTES_PER_INPUT_BYTE * input.len() as u64;
            assert!(peak <= limit, "{} bytes of input allocated {peak} bytes", input.len());
            is_accepted
        });
    }

    fn wrap(&self, payload: &[u8]) -> Vec<u8> {
        self.envelope.as_ref().map_or_else(|| payload.to_vec(), |wrap| wrap(payload))
    }
}

/// Splits a sequence of MessagePack values. Malformed trailing bytes become the last item.
#[must_use]
pub fn split_values(mut bytes: &[u8]) -> Vec<&[u8]> {
    let mut values = Vec::new();
    while !bytes.is_empty() {
        let mut unread = bytes;
        let parsed = rmp_serde::from_read::<_, serde::de::IgnoredAny>(&mut unread);
        let len = bytes.len() - parsed.map_or(0, |_| unread.len());
        let (value, rest) = bytes.split_at(len.clamp(1, bytes.len()));
        values.push(value);
        bytes = rest;
    }
    values
}

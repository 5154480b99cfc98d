//! The quick run: seeded edits of the corpus. It needs no instrumented build, and shows that a target
//! still reaches its parser.

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};

use tenure_world::Rng;

use crate::Fuzzer;

/// A target whose inputs parse less often than this hardly tests what follows its first check.
const MIN_PARSED_PERCENT: u64 = 2;

impl Fuzzer<'_> {
    #[allow(clippy::print_stderr)] // the test harness shows it beside the panic
    pub(crate) fn search(&self, mut check: impl FnMut(&[u8]) -> bool) {
        let mut parsed_count = 0;
        for seed in 0..self.quick_inputs {
            let mut rng = Rng::new(seed);
            let payload = &self.corpus[rng.index(self.corpus.len())];
            let input = if rng.percent(15) {
                self.edit(&self.wrap(payload), &mut rng)
            } else {
                self.wrap(&self.edit(payload, &mut rng))
            };
            let result = catch_unwind(AssertUnwindSafe(|| check(&input)));
            parsed_count += u64::from(result.unwrap_or_else(|panic| {
                eprintln!("input: b\"{}\"", input.escape_ascii());
                resume_unwind(panic)
            }));
        }
        let percent = parsed_count * 100 / self.quick_inputs;
        assert!(percent >= MIN_PARSED_PERCENT, "too few inputs were parsed: {percent} %");
    }

    /// Flips a bit, or replaces a few bytes with a token or with nothing.
    fn edit(&self, input: &[u8], rng: &mut Rng) -> Vec<u8> {
        let (before, rest) = input.split_at(rng.index(input.len() + 1));
        let (len, replacement) = match (rest.first(), rng.below(4)) {
            (Some(byte), 0 | 1) => (1, vec![byte ^ 1 << rng.below(8)]),
            (_, 2) if !self.dictionary.is_empty() => {
                (rng.index(4), rng.pick(self.dictionary).into())
            }
            _ => (1 + rng.index(8), Vec::new()),
        };
        [before, &replacement, &rest[len.min(rest.len())..]].concat()
    }
}

#[cfg(test)]
mod tests {
    use std::hint::black_box;

    use super::*;

    /// One length byte and a body.
    fn fuzzer() -> Fuzzer<'static> {
        Fuzzer::new([b"\x03abc"])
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
        Fuzzer::new([corpus_input.clone()]).run(|input| input == corpus_input);
    }
}

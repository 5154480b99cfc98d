//! Assertions about safety: one holder, rising tokens, a slot run once, no lost write.
//!
//! A test with real processes is retried, because a busy machine can make it time out. A race
//! that breaks safety may show only once, so a retry must not hide it. These assertions print
//! [`VIOLATION`], and `cargo xtask test` fails if any attempt of any test printed that.
//!
//! Use them only for conditions that hold however slow the machine is. Where success itself is the
//! violation, as for a stale write, use `.expect_err(VIOLATION)`.

/// The marker that `cargo xtask test` searches for in the output of every attempt.
pub const VIOLATION: &str = "SAFETY VIOLATION";

/// Like [`assert!`], but a failure fails `cargo xtask test` even if a retry of the test passes.
#[macro_export]
macro_rules! assert_safe {
    ($condition:expr $(,)?) => {
        $crate::assert_safe!($condition, "{}", stringify!($condition))
    };
    ($condition:expr, $($message:tt)+) => {
        assert!($condition, "{}: {}", $crate::safety::VIOLATION, format_args!($($message)+))
    };
}

/// Like [`assert_eq!`], but a failure fails `cargo xtask test` even if a retry of the test passes.
#[macro_export]
macro_rules! assert_safe_eq {
    ($left:expr, $right:expr $(,)?) => {
        assert_eq!($left, $right, "{}", $crate::safety::VIOLATION)
    };
    ($left:expr, $right:expr, $($message:tt)+) => {
        assert_eq!($left, $right, "{}: {}", $crate::safety::VIOLATION, format_args!($($message)+))
    };
}

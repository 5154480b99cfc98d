//! Selects a few generated values that together contain every field and variant of a type.

use std::collections::BTreeSet;

use rmpv::Value;
use serde::{Serialize, de::DeserializeOwned};
use tenure_replica::{decode, encode};

use crate::{generator::Generator, parse};

const MAX_ATTEMPTS: usize = 1000;

/// Returns encoded values of `T`. Panics if a field or variant occurs in none of them.
pub(crate) fn covering<T: Serialize + DeserializeOwned>() -> Vec<Vec<u8>> {
    let mut generator = Generator::default();
    let mut covered = BTreeSet::new();
    let mut samples = Vec::new();
    let mut last_error = None;
    for _ in 0..MAX_ATTEMPTS {
        match generator.generate::<T>() {
            Ok((value, names)) => {
                let bytes = encode(&value);
                let mut written = BTreeSet::new();
                collect_strings(&parse(&bytes), &mut written);
                // A field with its default value may be left out, and so does not count.
                let mut names = names.into_iter().filter(|name| written.contains(&name.member));
                let count = covered.len();
                covered.extend(&mut names);
                if covered.len() > count {
                    assert_eq!(encode(&decode::<T>(&bytes).unwrap()), bytes, "{}", parse(&bytes));
                    samples.push(bytes);
                }
            }
            Err(error) => last_error = Some(error),
        }
        if !samples.is_empty() && generator.declared().is_subset(&covered) {
            return samples;
        }
    }
    let missing = Vec::from_iter(generator.declared().difference(&covered));
    panic!("no sample has {missing:?}; the last error was {last_error:?}");
}

fn collect_strings(value: &Value, strings: &mut BTreeSet<String>) {
    match value {
        Value::String(text) => strings.extend(text.as_str().map(String::from)),
        Value::Array(items) => items.iter().for_each(|item| collect_strings(item, strings)),
        Value::Map(fields) => {
            for (key, value) in fields {
                collect_strings(key, strings);
                collect_strings(value, strings);
            }
        }
        _ => {}
    }
}

//! A deserializer that invents its input, and so builds values of any type without naming a field.
//! Every option has a value and every list one element, so that no field is left out.

use std::collections::BTreeSet;

use serde::de::{
    DeserializeOwned, DeserializeSeed, Deserializer, EnumAccess, Error as _, IntoDeserializer,
    MapAccess, SeqAccess, VariantAccess, Visitor,
};
use serde_json::{Error, Value, json};

/// A field of a struct or variant, or a variant of an enum.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Name {
    container: String,
    pub(crate) member: String,
}

impl Name {
    fn new(container: &str, member: &str) -> Self {
        Self { container: container.to_owned(), member: member.to_owned() }
    }
}

#[derive(Default)]
pub(crate) struct Generator {
    /// Counts the values that were invented, which makes neighbouring ones differ.
    counter: u64,
    /// The members of all containers that any value has reached.
    declared: BTreeSet<Name>,
    /// The variants below which every variant has been built.
    explored: BTreeSet<Name>,
    /// How often an enum was left with a variant still to explore.
    unfinished_count: usize,
    /// The enums that lead to the current position.
    enums: Vec<&'static str>,
    /// The members of the current value.
    used: Vec<Name>,
    /// The fields that lead to the current position.
    path: Vec<&'static str>,
}

impl Generator {
    /// Builds the next value, and lists its members. Fails if the type rejects what was invented.
    pub(crate) fn generate<T: DeserializeOwned>(&mut self) -> Result<(T, Vec<Name>), Error> {
        self.used.clear();
        self.path.clear();
        self.enums.clear();
        Ok((T::deserialize(&mut *self)?, self.used.clone()))
    }

    pub(crate) fn declared(&self) -> &BTreeSet<Name> {
        &self.declared
    }

    fn next_below(&mut self, bound: u64) -> u64 {
        self.counter += 1;
        self.counter % bound
    }

    /// Builds the first variant that is not explored yet, so that successive values reach all of them.
    fn visit_variant<T>(
        &mut self,
        name: &'static str,
        variants: &[&'static str],
        build: impl FnOnce(&mut Self, &'static str) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let names = Vec::from_iter(variants.iter().map(|variant| Name::new(name, variant)));
        self.declared.extend(names.iter().cloned());
        // An enum that contains itself is explored at its outermost position.
        let is_nested = self.enums.contains(&name);
        let index = match names.iter().position(|it| !self.explored.contains(it)) {
            _ if is_nested => 0,
            Some(index) => index,
            None => self.next_below(names.len() as u64) as usize,
        };
        self.used.push(names[index].clone());
        let unfinished_before = self.unfinished_count;
        self.enums.push(name);
        let value = build(self, variants[index])?;
        self.enums.pop();
        if self.unfinished_count == unfinished_before {
            self.explored.insert(names[index].clone());
        }
        if !is_nested && !names.iter().all(|it| self.explored.contains(it)) {
            self.unfinished_count += 1;
        }
        Ok(value)
    }

    fn visit_fields<'de, V: Visitor<'de>>(
        &mut self,
        container: &str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        let names = fields.iter().map(|field| Name::new(container, field));
        self.declared.extend(names.clone());
        self.used.extend(names);
        visitor.visit_map(Fields { generator: self, fields })
    }
}

/// Serde does not list the variants of these two enums, because it buffers their input.
const EVENTS: &str = "session_opened session_retimed session_closed candidate_joined \
    candidate_left stood elected ended handover_asked handover_cancelled revoked ban_lifted \
    proclaimed paused resumed member_added member_enrolled member_promoted member_demoted \
    member_located member_removed member_seen version_raised recorded";
const RUN_REASONS: [&str; 4] =
    ["interrupted", "start_failed", "leftovers_killed", "outcome_unknown"];

/// The fields of all events. Each variant takes those that it knows.
fn event(tag: &str) -> Value {
    json!({
        "event": tag, "session": { "process": 1, "number": 2 }, "ttl": 3000, "reason": "closed",
        "election": "a", "candidate": "b", "previous": "c", "to": "d", "token": 4, "value": "e",
        "leader": { "id": "b", "value": "e", "token": 4, "ttl": 3000, "since": 5 },
        "gap": { "secs": 6, "nanos": 7 }, "candidates": 8, "id": 9, "name": "f", "address": "g",
        "at": { "zone": "h", "address": "g" }, "version": 10, "changes": 11,
    })
}

/// Numbers are large enough for a lease in milliseconds, where the type has room for that.
macro_rules! numbers {
    ($($method:ident: $min:literal,)*) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
            visitor.visit_u64($min + self.next_below(100))
        }
    )*};
}

impl<'de> Deserializer<'de> for &mut Generator {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.path.last() {
            Some(&"kind") => {
                let tags = Vec::from_iter(EVENTS.split_whitespace());
                self.visit_variant("EventKind", &tags, |_, tag| event(tag).deserialize_any(visitor))
            }
            Some(&"reason") => {
                self.visit_variant("RunReason", &RUN_REASONS, |_, tag| visitor.visit_str(tag))
            }
            _ => Err(Error::custom(format_args!("cannot invent {}", self.path.join(".")))),
        }
    }

    numbers! {
        deserialize_u8: 1, deserialize_u16: 1, deserialize_u32: 1000, deserialize_u64: 1000,
        deserialize_i32: 1, deserialize_i64: 1000, deserialize_f64: 1,
    }

    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_bool(true)
    }

    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_string(format!("s{}", self.next_below(100)))
    }

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_str(visitor)
    }

    fn deserialize_bytes<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_bytes(&[0xc1, self.next_below(256) as u8])
    }

    fn deserialize_byte_buf<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_bytes(visitor)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_some(self)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_tuple(1, visitor)
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, len: usize, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_seq(Items { generator: self, remaining: len })
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_map(Items { generator: self, remaining: 1 })
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.visit_fields(name, fields, visitor)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        name: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.visit_variant(name, variants, |generator, variant| {
            visitor.visit_enum(Variant { generator, name, variant })
        })
    }

    fn is_human_readable(&self) -> bool {
        false
    }

    serde::forward_to_deserialize_any! {
        i8 i16 i128 u128 f32 char unit unit_struct tuple_struct identifier ignored_any
    }
}

/// The elements of a list, or the entries of a map.
struct Items<'a> {
    generator: &'a mut Generator,
    remaining: usize,
}

impl<'de> SeqAccess<'de> for Items<'_> {
    type Error = Error;

    fn next_element_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, Error> {
        let Some(remaining) = self.remaining.checked_sub(1) else { return Ok(None) };
        self.remaining = remaining;
        seed.deserialize(&mut *self.generator).map(Some)
    }
}

impl<'de> MapAccess<'de> for Items<'_> {
    type Error = Error;

    fn next_key_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, Error> {
        self.next_element_seed(seed)
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, Error> {
        seed.deserialize(&mut *self.generator)
    }
}

/// The remaining fields of a struct.
struct Fields<'a> {
    generator: &'a mut Generator,
    fields: &'static [&'static str],
}

impl<'de> MapAccess<'de> for Fields<'_> {
    type Error = Error;

    fn next_key_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, Error> {
        let Some(&field) = self.fields.split_off_first() else { return Ok(None) };
        self.generator.path.push(field);
        seed.deserialize(field.into_deserializer()).map(Some)
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, Error> {
        let value = seed.deserialize(&mut *self.generator);
        self.generator.path.pop();
        value
    }
}

/// The chosen variant of an enum.
struct Variant<'a> {
    generator: &'a mut Generator,
    name: &'static str,
    variant: &'static str,
}

impl<'de> EnumAccess<'de> for Variant<'_> {
    type Error = Error;
    type Variant = Self;

    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, Self), Error> {
        seed.deserialize(self.variant.into_deserializer()).map(|tag| (tag, self))
    }
}

impl<'de> VariantAccess<'de> for Variant<'_> {
    type Error = Error;

    fn unit_variant(self) -> Result<(), Error> {
        Ok(())
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, Error> {
        seed.deserialize(self.generator)
    }

    fn tuple_variant<V: Visitor<'de>>(self, len: usize, visitor: V) -> Result<V::Value, Error> {
        self.generator.deserialize_tuple(len, visitor)
    }

    fn struct_variant<V: Visitor<'de>>(
        self,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.generator.visit_fields(&format!("{}::{}", self.name, self.variant), fields, visitor)
    }
}

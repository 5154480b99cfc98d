//! A deserializer that invents its input, and so builds values of any type without naming a field.

use std::collections::BTreeSet;

use serde::de::{
    DeserializeOwned, DeserializeSeed, Deserializer, EnumAccess, Error as _, IntoDeserializer,
    MapAccess, SeqAccess, VariantAccess, Visitor,
};
use serde_json::{Error, Value, json};
use tenure_world::Rng;

/// Lists below this depth are empty, which ends the recursion of nested transactions.
const MAX_DEPTH: usize = 12;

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

pub(crate) struct Generator {
    rng: Rng,
    /// The members of all containers that any value has reached.
    declared: BTreeSet<Name>,
    /// The members of the current value.
    used: Vec<Name>,
    /// The fields that lead to the current position.
    path: Vec<&'static str>,
}

impl Generator {
    pub(crate) fn new() -> Self {
        Self { rng: Rng::new(1), declared: BTreeSet::new(), used: Vec::new(), path: Vec::new() }
    }

    /// Builds the next value, and lists its members. Fails if the type rejects what was invented.
    pub(crate) fn generate<T: DeserializeOwned>(&mut self) -> Result<(T, Vec<Name>), Error> {
        self.used.clear();
        self.path.clear();
        Ok((T::deserialize(&mut *self)?, self.used.clone()))
    }

    pub(crate) fn declared(&self) -> &BTreeSet<Name> {
        &self.declared
    }

    fn choose<'a>(&mut self, container: &str, variants: &[&'a str]) -> &'a str {
        self.declared.extend(variants.iter().map(|variant| Name::new(container, variant)));
        let variant = self.rng.pick(variants);
        self.used.push(Name::new(container, variant));
        variant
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

    /// Serde does not describe an enum with an internal tag, so its input is written out here. Each
    /// variant takes the fields that it knows.
    fn event(&mut self) -> Value {
        let tags = "session_opened session_retimed session_closed candidate_joined candidate_left \
            stood elected ended handover_asked handover_cancelled revoked ban_lifted proclaimed \
            paused resumed member_added member_enrolled member_promoted member_demoted \
            member_located member_removed member_seen version_raised recorded";
        let tag = self.choose("EventKind", &Vec::from_iter(tags.split_whitespace()));
        json!({
            "event": tag, "session": { "process": 1, "number": 2 }, "ttl": 3000,
            "reason": "expired", "election": "a", "candidate": "b", "previous": "c", "to": "d",
            "leader": { "id": "b", "value": "e", "token": 4, "ttl": 3000, "since": 5 },
            "token": 4, "value": "e",
            "gap": { "secs": 6, "nanos": 7 }, "candidates": 8, "id": 9, "name": "f", "address": "g",
            "at": { "zone": "h", "address": "g" }, "version": 10, "changes": 11,
        })
    }
}

/// Numbers are large enough for a lease in milliseconds, where the type has room for that.
macro_rules! numbers {
    ($($method:ident: $min:literal,)*) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
            visitor.visit_u64($min + self.rng.below(100))
        }
    )*};
}

impl<'de> Deserializer<'de> for &mut Generator {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.path.last() {
            Some(&"kind") => self.event().deserialize_any(visitor),
            Some(&"reason") => {
                let reasons =
                    ["interrupted", "start_failed", "leftovers_killed", "outcome_unknown"];
                visitor.visit_str(self.choose("RunReason", &reasons))
            }
            _ => Err(Error::custom(format_args!("cannot invent {}", self.path.join(".")))),
        }
    }

    numbers! {
        deserialize_u8: 1, deserialize_u16: 1, deserialize_u32: 1000, deserialize_u64: 1000,
        deserialize_i32: 1, deserialize_i64: 1000, deserialize_f64: 1,
    }

    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_bool(self.rng.below(4) > 0)
    }

    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_string(format!("s{}", self.rng.below(100)))
    }

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_str(visitor)
    }

    fn deserialize_bytes<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_bytes(&[0xc1, self.rng.below(256) as u8])
    }

    fn deserialize_byte_buf<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_bytes(visitor)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if self.rng.below(8) > 0 { visitor.visit_some(self) } else { visitor.visit_none() }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let len = usize::from(self.path.len() < MAX_DEPTH);
        self.deserialize_tuple(len, visitor)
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
        let variant = self.choose(name, variants);
        visitor.visit_enum(Variant { generator: self, name, variant })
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

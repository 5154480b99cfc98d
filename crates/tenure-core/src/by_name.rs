//! One of a hundred thousand elections, found without reading the names of the others.

use alloc::vec::Vec;
use core::{fmt, marker::PhantomData};
use foldhash::fast::RandomState;
use indexmap::IndexMap;
use serde::{
    Deserialize, Deserializer, Serialize, Serializer,
    de::{MapAccess, Visitor},
};

use crate::ElectionName;

/// What belongs to elections, by their names.
///
/// A tree in the order of names would read a text that lies somewhere else in memory at every step
/// of a search. Here a search is one look at a table.
///
/// The table's hash differs from process to process, so that nobody can choose names that collide.
/// The order does not depend on the hash: it follows from what was added and removed, so it is the
/// same on every node, and a map is read back in the order in which it was written.
#[derive(Debug, Clone)]
pub struct ByName<T>(IndexMap<ElectionName, T, RandomState>);

impl<T> Default for ByName<T> {
    fn default() -> Self {
        Self(IndexMap::default())
    }
}

impl<T: PartialEq> PartialEq for ByName<T> {
    /// Equal maps have the same order, too, so they are written alike.
    fn eq(&self, other: &Self) -> bool {
        self.0.len() == other.0.len() && self.0.iter().eq(&other.0)
    }
}

impl<T: Eq> Eq for ByName<T> {}

impl<T> ByName<T> {
    /// What belongs to this election.
    #[must_use]
    pub fn get(&self, name: &ElectionName) -> Option<&T> {
        self.0.get(name)
    }

    /// What belongs to this election, to change it.
    pub fn get_mut(&mut self, name: &ElectionName) -> Option<&mut T> {
        self.0.get_mut(name)
    }

    /// Like [`Self::get_mut`], but what is not there yet begins as its default.
    pub fn get_or_default(&mut self, name: &ElectionName) -> &mut T
    where
        T: Default,
    {
        self.0.entry(name.clone()).or_default()
    }

    /// Puts in what belongs to this election from now on; gives what did before.
    pub fn insert(&mut self, name: ElectionName, value: T) -> Option<T> {
        self.0.insert(name, value)
    }

    /// Takes out what belongs to this election.
    pub fn remove(&mut self, name: &ElectionName) -> Option<T> {
        self.0.swap_remove(name)
    }

    /// Takes out all that is not to stay. No entry moves to a later place.
    pub fn retain(&mut self, mut stays: impl FnMut(&ElectionName, &T) -> bool) {
        self.0.retain(|name, value| stays(name, value));
    }

    /// Whether there is something for this election.
    #[must_use]
    pub fn contains(&self, name: &ElectionName) -> bool {
        self.0.contains_key(name)
    }

    /// How many elections there are.
    #[must_use]
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether there is none.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// All entries, in an order that means nothing and is the same on every node.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (&ElectionName, &T)> {
        self.0.iter()
    }

    /// Everything that belongs to elections, to change it.
    pub fn values_mut(&mut self) -> impl ExactSizeIterator<Item = &mut T> {
        self.0.values_mut()
    }

    /// The entries whose name begins with `prefix`, in the order of their names.
    #[must_use]
    pub fn sorted(&self, prefix: &str) -> Vec<(&ElectionName, &T)> {
        let mut found: Vec<_> =
            self.iter().filter(|(name, _)| name.as_str().starts_with(prefix)).collect();
        found.sort_unstable_by_key(|(name, _)| *name);
        found
    }
}

impl<T> FromIterator<(ElectionName, T)> for ByName<T> {
    fn from_iter<I: IntoIterator<Item = (ElectionName, T)>>(all: I) -> Self {
        Self(all.into_iter().collect())
    }
}

impl<T: Serialize> Serialize for ByName<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        // The length goes first in some formats, so it must be known.
        serializer.collect_map(&self.0)
    }
}

impl<'de, T: Deserialize<'de>> Deserialize<'de> for ByName<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(Entries(PhantomData))
    }
}

struct Entries<T>(PhantomData<T>);

impl<'de, T: Deserialize<'de>> Visitor<'de> for Entries<T> {
    type Value = ByName<T>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a map from names of elections")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<ByName<T>, A::Error> {
        let mut all = IndexMap::default();
        while let Some((name, value)) = map.next_entry()? {
            all.insert(name, value);
        }
        Ok(ByName(all))
    }
}

#[cfg(test)]
mod tests {
    use alloc::{collections::BTreeMap, format};

    use super::*;

    fn name(number: u32) -> ElectionName {
        ElectionName::new(format!("jobs/{number:03}")).expect("a name")
    }

    #[test]
    fn what_goes_in_is_found_listed_in_order_and_read_back_as_any_map_of_names() {
        let mut numbers: ByName<u32> = (0..500).map(|number| (name(number), number)).collect();
        assert!((0..500).all(|number| numbers.get(&name(number)) == Some(&number)));
        assert_eq!(numbers.remove(&name(7)), Some(7));
        assert!(!numbers.contains(&name(7)));
        *numbers.get_or_default(&name(600)) += 1;
        assert_eq!(numbers.len(), 500);
        let listed: Vec<_> = numbers.sorted("jobs/00").iter().map(|(_, it)| **it).collect();
        assert_eq!(listed, [0, 1, 2, 3, 4, 5, 6, 8, 9]);
        // A `ByName` is written like any map, and reads any map.
        let by_name: BTreeMap<_, _> = numbers.iter().map(|(name, it)| (name, *it)).collect();
        let written = serde_json::to_string(&by_name).expect("text keys");
        let read: ByName<u32> = serde_json::from_str(&written).expect("a map");
        assert_eq!(read.sorted(""), numbers.sorted(""));
    }

    #[test]
    fn where_the_same_was_done_the_order_is_the_same_also_after_it_was_written_and_read() {
        let mut one: ByName<u32> = (0..100).map(|number| (name(number), number)).collect();
        one.remove(&name(3));
        let written = serde_json::to_string(&one).expect("text keys");
        let mut other: ByName<u32> = serde_json::from_str(&written).expect("a map");
        for map in [&mut one, &mut other] {
            map.remove(&name(50));
            *map.get_or_default(&name(3)) = 3;
        }
        assert_eq!(one, other);
        assert!(one.iter().eq(other.iter()));
    }
}

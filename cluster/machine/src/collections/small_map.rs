//! An ordered map that usually has one entry, such as the opens of a file.

use imbl::OrdMap;

/// The smallest `OrdMap` has room for 16 entries, so a single one is stored inline.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) enum SmallMap<K: Ord, V> {
    One(K, V),
    /// Invariant: it never has exactly one entry.
    Tree(OrdMap<K, V>),
}

impl<K: Ord, V> Default for SmallMap<K, V> {
    fn default() -> Self {
        SmallMap::Tree(OrdMap::new())
    }
}

impl<K: Ord + Copy, V: Clone> SmallMap<K, V> {
    pub fn len(&self) -> usize {
        match self {
            SmallMap::One(..) => 1,
            SmallMap::Tree(tree) => tree.len(),
        }
    }

    pub fn get(&self, key: &K) -> Option<&V> {
        match self {
            SmallMap::One(only, value) => (only == key).then_some(value),
            SmallMap::Tree(tree) => tree.get(key),
        }
    }

    pub fn get_mut(&mut self, key: &K) -> Option<&mut V> {
        match self {
            SmallMap::One(only, value) => (only == key).then_some(value),
            SmallMap::Tree(tree) => tree.get_mut(key),
        }
    }

    pub fn iter(&self) -> impl Iterator<Item = (&K, &V)> {
        self.range(..)
    }

    pub fn range(&self, keys: impl std::ops::RangeBounds<K>) -> impl Iterator<Item = (&K, &V)> {
        let (one, tree) = match self {
            SmallMap::One(key, value) => (keys.contains(key).then_some((key, value)), None),
            SmallMap::Tree(tree) => (None, Some(tree.range(keys))),
        };
        one.into_iter().chain(tree.into_iter().flatten())
    }

    pub fn insert(&mut self, key: K, value: V) {
        match self {
            SmallMap::Tree(tree) if !tree.is_empty() => drop(tree.insert(key, value)),
            SmallMap::One(first, other) if *first != key => {
                *self = SmallMap::Tree(OrdMap::from_iter([(*first, other.clone()), (key, value)]));
            }
            _ => *self = SmallMap::One(key, value),
        }
    }

    pub fn remove(&mut self, key: &K) -> Option<V> {
        self.get(key)?;
        match std::mem::take(self) {
            SmallMap::One(_, value) => Some(value),
            SmallMap::Tree(mut tree) => {
                let removed = tree.remove(key);
                *self = match tree.get_min() {
                    Some((last, value)) if tree.len() == 1 => SmallMap::One(*last, value.clone()),
                    _ => SmallMap::Tree(tree),
                };
                removed
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::SmallMap;

    #[test]
    fn every_short_sequence_of_changes_agrees_with_a_btree_map() {
        for sequence in 0..6_u32.pow(5) {
            let mut map = SmallMap::default();
            let mut expected = BTreeMap::new();
            for step in 0..5 {
                let choice = sequence / 6_u32.pow(step) % 6;
                let key = choice % 3;
                if choice < 3 {
                    map.insert(key, step);
                    expected.insert(key, step);
                } else {
                    assert_eq!(map.remove(&key), expected.remove(&key));
                }
                assert!(map.iter().eq(&expected) && map.range(1..).eq(expected.range(1..)));
                assert_eq!(matches!(map, SmallMap::One(..)), expected.len() == 1);
            }
        }
    }
}

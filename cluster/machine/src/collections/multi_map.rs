//! An index with many values for each key, which stores the key once.

use imbl::{OrdMap, OrdSet};

/// Invariant: no set is empty.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct MultiMap<K: Ord, V: Ord>(OrdMap<K, OrdSet<V>>);

impl<K: Ord, V: Ord> Default for MultiMap<K, V> {
    fn default() -> Self {
        MultiMap(OrdMap::new())
    }
}

impl<K: Ord + Copy, V: Ord + Copy> MultiMap<K, V> {
    pub fn insert(&mut self, key: K, value: V) {
        self.0.entry(key).or_default().insert(value);
    }

    pub fn remove(&mut self, key: K, value: V) {
        let Some(values) = self.0.get_mut(&key) else { return };
        values.remove(&value);
        if values.is_empty() {
            self.0.remove(&key);
        }
    }

    pub fn get(&self, key: K) -> Option<&OrdSet<V>> {
        self.0.get(&key)
    }

    /// The values of one key, in order.
    pub fn values_of(&self, key: K) -> impl Iterator<Item = V> {
        self.get(key).into_iter().flatten().copied()
    }

    pub fn iter(&self) -> impl Iterator<Item = (K, &OrdSet<V>)> {
        self.0.iter().map(|(key, values)| (*key, values))
    }
}

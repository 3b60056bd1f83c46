//! Switches mutants on at run time. `schemata.py` adds this module to its copy of the state machine.

use std::sync::{LazyLock, Mutex};

static ACTIVE: LazyLock<Vec<usize>> = LazyLock::new(|| {
    let list = std::env::var("HOLDFAST_MUTANTS").unwrap_or_default();
    list.split_whitespace().map(|number| number.parse().expect("a mutant's number")).collect()
});
static REACHED: Mutex<Vec<usize>> = Mutex::new(Vec::new());

/// True if the mutant is switched on. Standard error reports its first use.
pub fn is_active(number: usize) -> bool {
    if !ACTIVE.contains(&number) {
        return false;
    }
    let mut reached = REACHED.lock().expect("nothing panics with the lock");
    if !reached.contains(&number) {
        reached.push(number);
        eprintln!("reached mutant {number}");
    }
    true
}

/// Gives both bodies of a function that returns `impl Iterator` one type.
pub enum EitherIterator<M, O> {
    Mutated(M),
    Original(O),
}

impl<M: Iterator<Item = O::Item>, O: Iterator> Iterator for EitherIterator<M, O> {
    type Item = O::Item;

    fn next(&mut self) -> Option<O::Item> {
        match self {
            EitherIterator::Mutated(iterator) => iterator.next(),
            EitherIterator::Original(iterator) => iterator.next(),
        }
    }
}

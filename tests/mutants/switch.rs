//! Switches mutants on at run time. `schemata.py` adds this module to its copy of the state machine.

use std::sync::OnceLock;

/// More than `cargo mutants` lists.
const MUTANTS_MAX: usize = 1 << 14;

static SWITCHES: [OnceLock<bool>; MUTANTS_MAX] = [const { OnceLock::new() }; MUTANTS_MAX];

/// True if the mutant is switched on. Standard error reports the first call of its function, also if it is off.
#[inline(never)]
pub fn is_active(number: usize) -> bool {
    *SWITCHES[number].get_or_init(|| {
        eprintln!("reached mutant {number}");
        let active = std::env::var("HOLDFAST_MUTANTS").unwrap_or_default();
        active.split_whitespace().any(|word| word.parse() == Ok(number))
    })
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

//! Choices that generators of cases make.

use fastrand::Rng;

pub trait RandomChoice {
    fn rng(&mut self) -> &mut Rng;

    fn percent(&mut self, percent: u8) -> bool {
        self.rng().u8(..100) < percent
    }

    fn pick<T: Clone>(&mut self, items: &[T]) -> T {
        items[self.rng().usize(..items.len())].clone()
    }

    /// `usual`, but in `percent` of the cases one of `others`.
    fn vary<T: Clone>(&mut self, usual: T, percent: u8, others: &[T]) -> T {
        if self.percent(percent) { self.pick(others) } else { usual }
    }

    /// None if there is no item.
    fn any_of<T>(&mut self, items: impl IntoIterator<Item = T>) -> Option<T> {
        self.rng().choice(Vec::from_iter(items))
    }

    /// `usual`, but rarely the limit or one more.
    fn size_up_to(&mut self, usual: usize, limit: usize) -> usize {
        self.vary(usual, 6, &[limit, limit + 1])
    }
}

impl RandomChoice for Rng {
    fn rng(&mut self) -> &mut Rng {
        self
    }
}

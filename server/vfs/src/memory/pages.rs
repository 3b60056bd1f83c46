//! The bytes of a file, in pages. Copies share a page until one of them writes to it.

use std::collections::BTreeMap;
use std::sync::Arc;

/// Bytes in a page.
pub(super) const PAGE_SIZE: usize = 4096;

type SharedPage = Arc<[u8; PAGE_SIZE]>;

/// A sparse file. Bytes of a page beyond the end of the file are zero.
#[derive(Clone, Debug, Default)]
pub(super) struct FilePages {
    pages: BTreeMap<u64, SharedPage>,
    len: u64,
}

impl FilePages {
    /// EndOfFile.
    pub(super) fn len(&self) -> u64 {
        self.len
    }

    /// Bytes that the pages occupy.
    pub(super) fn allocated_bytes(&self) -> u64 {
        (self.pages.len() * PAGE_SIZE) as u64
    }

    /// Bytes in new pages that a write would add.
    pub(super) fn growth(&self, offset: u64, len: usize) -> u64 {
        if len == 0 {
            return 0;
        }
        let first = offset / PAGE_SIZE as u64;
        let last = (offset + len as u64 - 1) / PAGE_SIZE as u64;
        let existing = self.pages.range(first..=last).count() as u64;
        (last - first + 1 - existing) * PAGE_SIZE as u64
    }

    /// The bytes from `offset` on, at most `len`.
    pub(super) fn read(&self, offset: u64, len: usize) -> Vec<u8> {
        let len = self.len.saturating_sub(offset).min(len as u64) as usize;
        let mut out = vec![0; len];
        let mut at = 0;
        while at < len {
            let (page, offset_in_page) = position(offset + at as u64);
            let step = (PAGE_SIZE - offset_in_page).min(len - at);
            if let Some(page) = self.pages.get(&page) {
                out[at..at + step].copy_from_slice(&page[offset_in_page..offset_in_page + step]);
            }
            at += step;
        }
        out
    }

    /// Puts `data` at `offset`.
    pub(super) fn write(&mut self, offset: u64, data: &[u8]) {
        let mut at = 0;
        while at < data.len() {
            let (page, offset_in_page) = position(offset + at as u64);
            let step = (PAGE_SIZE - offset_in_page).min(data.len() - at);
            let page = self.pages.entry(page).or_insert_with(|| Arc::new([0; PAGE_SIZE]));
            Arc::make_mut(page)[offset_in_page..offset_in_page + step]
                .copy_from_slice(&data[at..at + step]);
            at += step;
        }
        if !data.is_empty() {
            self.len = self.len.max(offset + data.len() as u64);
        }
    }

    /// Sets EndOfFile. Bytes beyond it are discarded.
    pub(super) fn set_len(&mut self, len: u64) {
        self.len = len;
        let (page, offset_in_page) = position(len);
        let whole = if offset_in_page == 0 { page } else { page + 1 };
        self.pages.split_off(&whole);
        if offset_in_page != 0
            && let Some(page) = self.pages.get_mut(&page)
        {
            Arc::make_mut(page)[offset_in_page..].fill(0);
        }
    }

    /// Copies those differences from `newer` that `survives` selects, like a disk that loses power while it writes.
    pub(super) fn apply_torn_write(
        &mut self,
        newer: &FilePages,
        survives: &mut dyn FnMut() -> bool,
    ) {
        let numbers: std::collections::BTreeSet<u64> =
            self.pages.keys().chain(newer.pages.keys()).copied().collect();
        for number in numbers {
            let new = newer.pages.get(&number);
            let same = match (self.pages.get(&number), new) {
                (Some(old), Some(new)) => Arc::ptr_eq(old, new),
                (old, new) => old.is_none() && new.is_none(),
            };
            if same || !survives() {
                continue;
            }
            match new {
                Some(page) => self.pages.insert(number, Arc::clone(page)),
                None => self.pages.remove(&number),
            };
        }
        let len = if self.len != newer.len && survives() { newer.len } else { self.len };
        self.set_len(len);
    }
}

fn position(offset: u64) -> (u64, usize) {
    (offset / PAGE_SIZE as u64, (offset % PAGE_SIZE as u64) as usize)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn copies_do_not_see_each_other() {
        let mut a = FilePages::default();
        a.write(PAGE_SIZE as u64 - 2, b"abcd");
        let b = a.clone();
        a.write(PAGE_SIZE as u64, b"XX");
        assert_eq!(b.read(PAGE_SIZE as u64 - 2, 10), b"abcd");
        assert_eq!(a.read(PAGE_SIZE as u64 - 2, 10), b"abXX");
        assert_eq!(a.growth(0, 3 * PAGE_SIZE), PAGE_SIZE as u64);
    }

    #[test]
    fn torn_writes_keep_whole_pages() {
        let mut old = FilePages::default();
        old.write(0, &[1; 2 * PAGE_SIZE]);
        let mut new = old.clone();
        new.write(0, &[2; 3 * PAGE_SIZE]);
        let mut turn = 0;
        old.apply_torn_write(&new, &mut || {
            turn += 1;
            turn == 2
        });
        assert_eq!(old.len(), 2 * PAGE_SIZE as u64);
        assert_eq!(old.read(0, 1), [1]);
        assert_eq!(old.read(PAGE_SIZE as u64, 1), [2]);
    }
}

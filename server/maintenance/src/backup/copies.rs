//! The complete copies at a target: their names, and which of them are kept.
//!
//! Lists of copies are in the order of their arrival. A name is a time, but a clock can be wrong, so names decide no order.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::bail;
use holdfast_admin::pb;
use holdfast_host::certificates::format_date;
use serde::{Deserialize, Serialize};

pub const KEEP_DAYS_DEFAULT: u16 = 30;
/// All copies of so many days are kept, which is at least 48 hours.
const RECENT_DAYS: usize = 3;
const NAME_PATTERN: &str = "0000-00-00_00.00.00";
const DATE_LENGTH: usize = 10;

#[derive(Clone, Default, Serialize, Deserialize)]
pub struct CopySummary {
    pub name: String,
    /// What the target knows the copy by. A forged copy can repeat a name, but no id.
    pub id: String,
    /// The sum of the lengths of its files. None for a copy of release 0.5.0.
    pub size_bytes: Option<u64>,
    /// What it has added to the target. None for a copy of release 0.5.0.
    pub added_bytes: Option<u64>,
    /// How many entries of the volume it lacks.
    pub missing: u64,
    /// A repair of the target has removed some of its data.
    pub is_damaged: bool,
}

impl From<CopySummary> for pb::BackupCopy {
    fn from(copy: CopySummary) -> pb::BackupCopy {
        let CopySummary { name, id, size_bytes, added_bytes, missing, is_damaged } = copy;
        pb::BackupCopy { name, id, size_bytes, added_bytes, missing, is_damaged }
    }
}

/// The name of a copy, such as `2026-12-24_18.00.00`, in UTC.
pub fn copy_name(time: Duration) -> String {
    let second = time.as_secs() % 86_400;
    format!("{}_{:02}.{:02}.{:02}", format_date(time), second / 3600, second / 60 % 60, second % 60)
}

pub fn is_copy_name(name: &str) -> bool {
    let fits = |(found, wanted): (u8, u8)| {
        if wanted == b'0' { found.is_ascii_digit() } else { found == wanted }
    };
    name.len() == NAME_PATTERN.len() && name.bytes().zip(NAME_PATTERN.bytes()).all(fits)
}

/// The copy with a name or id, or else the newest one.
pub fn select(mut copies: Vec<CopySummary>, wanted: Option<&str>) -> anyhow::Result<CopySummary> {
    if let Some(wanted) = wanted {
        copies.retain(|copy| copy.name == wanted || copy.id == wanted);
        if copies.len() > 1 {
            bail!(
                "several copies have that name, so one is forged. Name one by the id that `holdfast backup list --json` shows"
            );
        }
    }
    match (copies.pop(), wanted) {
        (Some(copy), _) => Ok(copy),
        (None, Some(_)) => bail!("there is no such copy: `holdfast backup list` shows them"),
        (None, None) => bail!("the target has no complete copy"),
    }
}

pub fn day_count(copies: &[CopySummary]) -> usize {
    copies.iter().map(|copy| &copy.name[..DATE_LENGTH]).collect::<BTreeSet<_>>().len()
}

/// The copies to delete. Only days with a copy count, so neither a wrong clock nor a long absence displaces more than one day.
pub fn expired(copies: &[CopySummary], keep_days: usize) -> Vec<&CopySummary> {
    let date_of = |index: usize| &copies[index].name[..DATE_LENGTH];
    let mut seen = BTreeSet::new();
    let dates = (0..copies.len()).rev().map(date_of).filter(|date| seen.insert(*date));

    let mut kept = BTreeSet::new();
    for (age, date) in dates.enumerate() {
        let of_day = (0..copies.len()).filter(|index| date_of(*index) == date);
        if age < RECENT_DAYS {
            kept.extend(of_day);
        } else if age < keep_days {
            kept.extend(of_day.take(1));
        }
    }
    // The only good version of a file that the later copies lack may be in this one.
    kept.extend(copies.iter().rposition(|copy| copy.missing == 0 && !copy.is_damaged));
    let indexed = copies.iter().enumerate();
    indexed.filter(|(index, _)| !kept.contains(index)).map(|(_, copy)| copy).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn copy((day, hour): (u64, u64)) -> CopySummary {
        let name = copy_name(Duration::from_hours((20_000 + day) * 24 + hour));
        CopySummary { id: format!("{day}.{hour}"), name, ..Default::default() }
    }

    fn expired_ids(copies: &[CopySummary], keep_days: usize) -> Vec<&str> {
        expired(copies, keep_days).into_iter().map(|copy| copy.id.as_str()).collect()
    }

    #[test]
    fn names_are_recognized() {
        assert_eq!(copy((0, 18)).name, "2024-10-04_18.00.00");
        assert!(is_copy_name(&copy((0, 0)).name));
        assert!(!is_copy_name("2024-10-04_18.00.0x") && !is_copy_name("parts"));
    }

    #[test]
    fn older_copies_are_thinned_to_one_a_day() {
        let copies = [(0, 1), (1, 1), (1, 2), (2, 1), (2, 2), (3, 1), (5, 1), (5, 2)].map(copy);
        assert_eq!(expired_ids(&copies, 4), ["0.1", "1.2"]);
    }

    #[test]
    fn neither_a_flood_of_copies_nor_a_long_absence_displaces_more_than_one_day() {
        let flood = (0..24).map(|hour| (400, hour));
        let copies: Vec<_> = [(0, 1), (1, 1), (2, 1)].into_iter().chain(flood).map(copy).collect();
        assert_eq!(expired_ids(&copies, 3), ["0.1"]);
    }

    #[test]
    fn a_copy_from_a_wrong_clock_expires_in_its_turn_and_is_not_the_newest() {
        let copies = [(9000, 1), (1, 1), (2, 1), (3, 1)].map(copy);
        assert_eq!(expired_ids(&copies, 3), ["9000.1"]);
        assert_eq!(select(copies.to_vec(), None).unwrap().id, "3.1");
    }

    #[test]
    fn the_newest_copy_without_gaps_stays() {
        let mut copies = [0, 1, 2, 3, 4, 5].map(|day| copy((day, 1)));
        copies[2..].iter_mut().for_each(|copy| copy.missing = 1);
        assert_eq!(expired_ids(&copies, 3), ["0.1", "2.1"]);
    }

    #[test]
    fn a_repeated_name_selects_nothing() {
        let copies = vec![copy((1, 1)), CopySummary { id: "forged".into(), ..copy((1, 1)) }];
        assert!(select(copies.clone(), Some(&copies[0].name)).is_err());
        assert!(select(copies, Some("1.1")).is_ok());
    }
}

//! Properties that storage needs if several nodes serve it at the same time. Each has a file, in
//! which one side acts and the other looks.
//!
//! The looking side has looked before, so that its cached data is out of date. Descriptors stay
//! open during the change, as those of clients do.

mod append;
mod attributes;
mod case;
mod creation;
mod data;
mod exclusive;
mod locks;
mod marks;
mod removal;
mod rename;
mod replace;
mod size;

use std::time::Duration;

use holdfast_proto::pb::doctor::Found;
use holdfast_proto::pb::doctor::seen::Kind;

use super::hand::{Lag, Side, Trouble};

/// State machine version from which on all nodes know the steps about locks.
const LOCKS_SINCE: u32 = 4;

/// A property that the server relies on.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Property {
    /// A new name is found, with the same identity.
    Creation,
    /// If two nodes create one name, one of them succeeds.
    Exclusive,
    /// Reads return the data that was written.
    Data,
    /// The size and the time of the last write are up to date.
    Size,
    /// If two nodes append at one offset, one of them succeeds.
    Append,
    /// A lock that one node holds excludes the other.
    Locks,
    /// A renamed file is found, and a rename replaces a file only if that was requested.
    Rename,
    /// A name whose file is being replaced always denotes a file.
    Replace,
    /// A removed name is not found.
    Removal,
    /// Extended attributes are up to date.
    Attributes,
    /// The mark of a file identifies the CREATE that made it.
    Marks,
    /// The storage distinguishes names that differ only by case.
    Case,
}

impl Property {
    /// All properties, in the order in which they are examined.
    pub const ALL: [Property; 12] = [
        Property::Creation,
        Property::Exclusive,
        Property::Data,
        Property::Size,
        Property::Append,
        Property::Locks,
        Property::Rename,
        Property::Replace,
        Property::Removal,
        Property::Attributes,
        Property::Marks,
        Property::Case,
    ];

    /// The properties that every node can help to examine if the log has this version.
    pub fn known_to(version: u32) -> Vec<Property> {
        let is_known = |property: &Property| *property != Property::Locks || version >= LOCKS_SINCE;
        Property::ALL.into_iter().filter(is_known).collect()
    }

    /// Name of the property, for operators.
    pub fn name(self) -> &'static str {
        match self {
            Property::Creation => "new names",
            Property::Exclusive => "exclusive creates",
            Property::Data => "data",
            Property::Size => "size and times",
            Property::Append => "appends",
            Property::Locks => "locks",
            Property::Rename => "renames",
            Property::Replace => "replacing",
            Property::Removal => "removal",
            Property::Attributes => "extended attributes",
            Property::Marks => "marks of creates",
            Property::Case => "case of names",
        }
    }
}

/// Result of one look or one race.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Observation {
    /// What should be the case.
    pub what: &'static str,
    pub came: Came,
}

/// Kind and outcome of an observation.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Came {
    /// A change that should have been seen at once.
    Seen(Lag),
    /// Something that should have been right every time.
    Times { wrong: u32, of: u32 },
    /// True if the storage treats names that differ only by case as one.
    CaseFolded(bool),
}

impl Observation {
    fn seen(what: &'static str, lag: Lag) -> Observation {
        Observation { what, came: Came::Seen(lag) }
    }

    fn times(what: &'static str, wrong: u32, of: u32) -> Observation {
        Observation { what, came: Came::Times { wrong, of } }
    }

    fn once(what: &'static str, right: bool) -> Observation {
        Observation::times(what, u32::from(!right), 1)
    }
}

/// The two sides, and what distinguishes this pair.
#[derive(Clone, Copy)]
pub struct Pair<'a> {
    /// The side that acts.
    pub first: Side<'a>,
    /// The side that looks.
    pub second: Side<'a>,
    /// Distinguishes the names of this pair from those of others.
    pub tag: &'a str,
    /// Number of the examination.
    pub run: u64,
    /// Time after which no further round of racing creates begins. On CephFS, one round can take 5 s.
    pub race_duration: Duration,
}

impl Pair<'_> {
    fn name(&self, of: &str) -> String {
        format!("{of}-{}", self.tag)
    }
}

/// Examines one property.
pub async fn examine(property: Property, on: &Pair<'_>) -> Result<Vec<Observation>, Trouble> {
    match property {
        Property::Creation => creation::examine(on).await,
        Property::Exclusive => exclusive::examine(on).await,
        Property::Data => data::examine(on).await,
        Property::Size => size::examine(on).await,
        Property::Append => append::examine(on).await,
        Property::Locks => locks::examine(on).await,
        Property::Rename => rename::examine(on).await,
        Property::Replace => replace::examine(on).await,
        Property::Removal => removal::examine(on).await,
        Property::Attributes => attributes::examine(on).await,
        Property::Marks => marks::examine(on).await,
        Property::Case => case::examine(on).await,
    }
}

fn is_found(seen: &Kind) -> bool {
    matches!(seen, Kind::Found(_))
}

fn is_nothing(seen: &Kind) -> bool {
    matches!(seen, Kind::Nothing(_))
}

fn is_data(seen: &Kind, data: &[u8]) -> bool {
    matches!(seen, Kind::Data(found) if found == data)
}

fn has_key(seen: &Kind, key: &[u8]) -> bool {
    matches!(seen, Kind::Found(Found { key: found, .. }) if found == key)
}

fn lists(seen: &Kind, name: &str) -> bool {
    matches!(seen, Kind::Names(names) if names.names.iter().any(|listed| listed == name))
}

/// Creates a file under a name that only this examination uses.
async fn fresh(side: Side<'_>, name: &str) -> Result<Vec<u8>, Trouble> {
    let key = side.makes(super::hand::steps::make(name)).await?;
    key.ok_or_else(|| Trouble::Storage(format!("somebody else made «{name}»")))
}

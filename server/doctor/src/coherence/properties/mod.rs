//! Properties that storage needs if several nodes serve it at the same time. Each has a file, in
//! which one side acts and the other observes.
//!
//! The observer has accessed the file before, so that its cached data is out of date. Descriptors
//! stay open during the change, as those of clients do.

mod append;
mod attributes;
mod case;
mod creation;
mod data;
mod exclusive;
mod intent_markers;
mod locks;
mod removal;
mod rename;
mod replace;
mod size;

use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use holdfast_proto::pb::doctor::Found;
use holdfast_proto::pb::doctor::seen::Kind;

use super::executor::{StepError, TestSide, VisibilityDelay};

/// A property that the server relies on.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum CoherenceProperty {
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
    /// The intent marker of a file identifies the CREATE that made it.
    IntentMarkers,
    /// The storage distinguishes names that differ only by case.
    Case,
}

impl CoherenceProperty {
    /// All properties, in the order in which they are examined.
    pub const ALL: [CoherenceProperty; 12] = [
        CoherenceProperty::Creation,
        CoherenceProperty::Exclusive,
        CoherenceProperty::Data,
        CoherenceProperty::Size,
        CoherenceProperty::Append,
        CoherenceProperty::Locks,
        CoherenceProperty::Rename,
        CoherenceProperty::Replace,
        CoherenceProperty::Removal,
        CoherenceProperty::Attributes,
        CoherenceProperty::IntentMarkers,
        CoherenceProperty::Case,
    ];

    /// Name of the property, for operators.
    pub fn name(self) -> &'static str {
        match self {
            CoherenceProperty::Creation => "new names",
            CoherenceProperty::Exclusive => "exclusive creates",
            CoherenceProperty::Data => "data",
            CoherenceProperty::Size => "size and times",
            CoherenceProperty::Append => "appends",
            CoherenceProperty::Locks => "locks",
            CoherenceProperty::Rename => "renames",
            CoherenceProperty::Replace => "replacing",
            CoherenceProperty::Removal => "removal",
            CoherenceProperty::Attributes => "extended attributes",
            CoherenceProperty::IntentMarkers => "marks of creates",
            CoherenceProperty::Case => "case of names",
        }
    }
}

/// Result of one check or one race.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PropertyObservation {
    /// What should be the case.
    pub expectation: &'static str,
    pub outcome: ObservedOutcome,
}

/// Kind and outcome of an observation.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ObservedOutcome {
    /// A change that should have been seen at once.
    Visible(VisibilityDelay),
    /// Something that should have been right every time.
    Repeated { wrong: u32, total: u32 },
    /// True if the storage treats names that differ only by case as one.
    CaseFolded(bool),
}

impl PropertyObservation {
    fn visibility(expectation: &'static str, delay: VisibilityDelay) -> PropertyObservation {
        PropertyObservation { expectation, outcome: ObservedOutcome::Visible(delay) }
    }

    fn repeated(expectation: &'static str, wrong: u32, total: u32) -> PropertyObservation {
        PropertyObservation { expectation, outcome: ObservedOutcome::Repeated { wrong, total } }
    }

    fn once(expectation: &'static str, is_correct: bool) -> PropertyObservation {
        PropertyObservation::repeated(expectation, u32::from(!is_correct), 1)
    }
}

/// The two sides, and what distinguishes this pair.
#[derive(Clone, Copy)]
pub struct SidePair<'a> {
    /// The side that acts.
    pub actor: TestSide<'a>,
    /// The side that has to see the changes.
    pub observer: TestSide<'a>,
    /// Distinguishes the names of this pair from those of others.
    pub tag: &'a str,
    /// Number of the examination.
    pub run: u64,
    /// Time after which no further round of racing creates begins. On CephFS, one round can take 5
    /// s.
    pub race_duration: Duration,
}

impl SidePair<'_> {
    fn name(&self, prefix: &str) -> String {
        format!("{prefix}-{}", self.tag)
    }
}

/// Examines one property.
pub fn examine<'a>(
    property: CoherenceProperty,
    pair: &'a SidePair<'_>,
) -> BoxFuture<'a, Result<Vec<PropertyObservation>, StepError>> {
    // Unboxed, these would become one huge function, which is slow to optimise.
    match property {
        CoherenceProperty::Creation => creation::examine(pair).boxed(),
        CoherenceProperty::Exclusive => exclusive::examine(pair).boxed(),
        CoherenceProperty::Data => data::examine(pair).boxed(),
        CoherenceProperty::Size => size::examine(pair).boxed(),
        CoherenceProperty::Append => append::examine(pair).boxed(),
        CoherenceProperty::Locks => locks::examine(pair).boxed(),
        CoherenceProperty::Rename => rename::examine(pair).boxed(),
        CoherenceProperty::Replace => replace::examine(pair).boxed(),
        CoherenceProperty::Removal => removal::examine(pair).boxed(),
        CoherenceProperty::Attributes => attributes::examine(pair).boxed(),
        CoherenceProperty::IntentMarkers => intent_markers::examine(pair).boxed(),
        CoherenceProperty::Case => case::examine(pair).boxed(),
    }
}

fn is_found(result: &Kind) -> bool {
    matches!(result, Kind::Found(_))
}

fn is_nothing(result: &Kind) -> bool {
    matches!(result, Kind::Nothing(_))
}

fn is_data(result: &Kind, data: &[u8]) -> bool {
    matches!(result, Kind::Data(found) if found == data)
}

fn has_key(result: &Kind, key: &[u8]) -> bool {
    matches!(result, Kind::Found(Found { key: found, .. }) if found == key)
}

fn lists(result: &Kind, name: &str) -> bool {
    matches!(result, Kind::Names(names) if names.names.iter().any(|listed| listed == name))
}

/// Creates a file under a name that only this examination uses.
async fn create_new_file(side: TestSide<'_>, name: &str) -> Result<Vec<u8>, StepError> {
    let key = side.try_create(super::executor::steps::create(name)).await?;
    key.ok_or_else(|| StepError::Storage(format!("somebody else made \"{name}\"")))
}

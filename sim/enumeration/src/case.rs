//! One case of the search, and the line of text that names it.

use std::fmt;
use std::str::FromStr;

use crate::faults::{Fault, kebab_case};
use crate::world::DeviceType;

/// What the cluster is doing when the first fault strikes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Phase {
    Serving,
    /// An administrator moves the volume to the standby.
    Moving,
    /// The standby boots, after the owner has written alone.
    Resynchronizing,
    /// Both servers boot after a power cut.
    Starting,
    /// The owner's host shuts down in order, and boots again.
    Stopping,
    /// The cluster is founded on a mirror whose copies differ. The host with the stale copy boots first.
    Founding,
    /// `holdfast cluster recover` has run on the host with the stale copy. Then the other host boots.
    Recovering,
    /// A cluster of release 0.4.0 was stopped while its owner wrote alone, and is updated. The host with the outdated copy boots
    /// first. This phase has a test of its own, and is no part of the search of pairs.
    Updating,
}

/// When the second fault strikes. A number counts the steps that the hosts and the log have taken.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Timing {
    /// While the cluster reacts to the first fault.
    Reaction(usize),
    /// When the cluster has come to rest. The first fault is repaired first.
    Rest,
    /// When the cluster has come to rest. The second fault is repaired first.
    Nested,
    /// While the cluster recovers, after the repair of the first fault.
    Repair(usize),
    /// After one more write, and so before most reports of the first fault. The number of ticks by which both faults are
    /// delayed decides which host inspects its device first.
    Write(usize),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Case {
    pub device_type: DeviceType,
    pub phase: Phase,
    /// The first fault, and after how many steps of the phase it strikes.
    pub first: Option<(usize, Fault)>,
    pub second: Option<(Timing, Fault)>,
}

impl DeviceType {
    pub const ALL: [DeviceType; 2] = [DeviceType::Drbd, DeviceType::SharedDisk];

    pub fn phases(self) -> impl Iterator<Item = Phase> {
        use Phase::*;
        let of_copies = [Resynchronizing, Founding, Recovering].into_iter();
        let common = [Serving, Moving, Starting, Stopping].into_iter();
        common.chain(of_copies.filter(move |_| self == DeviceType::Drbd))
    }
}

impl Case {
    pub fn faults(&self) -> impl Iterator<Item = Fault> {
        self.first.map(|(_, fault)| fault).into_iter().chain(self.second.map(|(_, fault)| fault))
    }
}

impl fmt::Display for Case {
    fn fmt(&self, formatter: &mut fmt::Formatter) -> fmt::Result {
        write!(formatter, "{} {}", kebab_case(self.device_type), kebab_case(self.phase))?;
        if let Some((step, fault)) = self.first {
            write!(formatter, "+{step} {fault}")?;
        }
        match self.second {
            Some((
                timing @ (Timing::Reaction(step) | Timing::Repair(step) | Timing::Write(step)),
                fault,
            )) => {
                write!(formatter, " {}+{step} {fault}", kebab_case(timing))
            }
            Some((timing, fault)) => write!(formatter, " {} {fault}", kebab_case(timing)),
            None => Ok(()),
        }
    }
}

/// Splits `moving+3` into its name and its step.
fn split_step(word: &str) -> Result<(&str, usize), String> {
    let (name, step) = word.split_once('+').unwrap_or((word, "0"));
    Ok((name, step.parse().map_err(|_| format!("`{step}` is not a number of steps"))?))
}

fn find_named<T: Copy + fmt::Debug>(
    name: &str,
    all: impl IntoIterator<Item = T>,
) -> Result<T, String> {
    all.into_iter().find(|it| kebab_case(it) == name).ok_or_else(|| format!("`{name}` is unknown"))
}

impl FromStr for Case {
    type Err = String;

    fn from_str(line: &str) -> Result<Case, String> {
        let words: Vec<&str> = line.split_whitespace().collect();
        let ([device, phase, faults @ ..], 2 | 3 | 5) = (&words[..], words.len()) else {
            return Err("a case is DEVICE PHASE[+STEP FAULT [TIMING FAULT]]".to_owned());
        };
        let device_type = find_named(device, DeviceType::ALL)?;
        let (phase, step) = split_step(phase)?;
        let fault = |name: &str| {
            let found = Fault::all(device_type).into_iter().find(|it| it.to_string() == name);
            found.ok_or_else(|| format!("`{name}` is not a fault of {device}"))
        };
        let updating = (device_type == DeviceType::Drbd).then_some(Phase::Updating);
        let phase = find_named(phase, device_type.phases().chain(updating))?;
        let mut case = Case { device_type, phase, first: None, second: None };
        if let [first, ..] = faults {
            case.first = Some((step, fault(first)?));
        }
        if let [_, timing, second] = faults {
            let (timing, step) = split_step(timing)?;
            let timings = [
                Timing::Reaction(step),
                Timing::Rest,
                Timing::Nested,
                Timing::Repair(step),
                Timing::Write(step),
            ];
            case.second = Some((find_named(timing, timings)?, fault(second)?));
        }
        Ok(case)
    }
}

//! Which fault comes in which round, and when: drawn from the seed, and from the messages of a
//! round without faults.

use std::str::FromStr;

use super::fault::Fault;
use super::random::SeededRandom;
use crate::scheduled_fault::{FaultTrigger, ScheduledFault};
use crate::trigger_point::{MessageCounts, MessageKind, TriggerPoint};

/// A fault that the command line selects, such as `crash` or `crash@write:2`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FaultChoice {
    pub fault: Fault,
    /// None if the seed determines it.
    pub point: Option<TriggerPoint>,
}

impl FromStr for FaultChoice {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> anyhow::Result<FaultChoice> {
        let (name, point) = match text.split_once('@') {
            Some((name, point)) => (name, Some(point.parse()?)),
            None => (text, None),
        };
        Ok(FaultChoice { fault: Fault::from_name(name.trim())?, point })
    }
}

/// The kinds of messages that can trigger a fault, with their counts.
fn candidate_messages(fault: Fault, messages: &MessageCounts) -> Vec<(MessageKind, u32)> {
    let suitable = messages.iter().filter(|(message, _)| fault.can_trigger_on(**message));
    suitable.map(|(message, count)| (*message, *count)).collect()
}

/// Draws a trigger point for a fault. Each kind of message is equally likely, whatever its count.
/// None if no message can trigger the fault.
pub fn draw_trigger_point(
    fault: Fault,
    messages: &MessageCounts,
    random: &mut SeededRandom,
) -> Option<TriggerPoint> {
    let candidates = candidate_messages(fault, messages);
    let (message, count) = *candidates.get(random.below(candidates.len()))?;
    Some(TriggerPoint { message, number: 1 + random.below(count as usize) as u32 })
}

/// One fault for each round. All selected faults have their turn before one comes again.
pub struct FaultSchedule {
    seed: u64,
    choices: Vec<FaultChoice>,
    messages: MessageCounts,
}

impl FaultSchedule {
    /// Creates the schedule. Also returns the faults that cannot happen to the command.
    pub fn new(
        seed: u64,
        choices: &[FaultChoice],
        messages: MessageCounts,
    ) -> (FaultSchedule, Vec<Fault>) {
        let is_applicable = |choice: &&FaultChoice| {
            choice.point.is_some() || !candidate_messages(choice.fault, &messages).is_empty()
        };
        let (applicable, others): (Vec<&FaultChoice>, Vec<&FaultChoice>) =
            choices.iter().partition(is_applicable);
        let choices = applicable.into_iter().copied().collect();
        let inapplicable = others.into_iter().map(|choice| choice.fault).collect();
        (FaultSchedule { seed, choices, messages }, inapplicable)
    }

    /// The fault of a round, which counts from 1.
    pub fn fault_for_round(&self, round: u32) -> Option<ScheduledFault> {
        let index = round.saturating_sub(1) as usize;
        let turn = index / self.choices.len().max(1);
        let mut order = self.choices.clone();
        SeededRandom::from_seeds(&[self.seed, turn as u64]).shuffle(&mut order);
        let choice = order.get(index % order.len().max(1))?;
        let mut random = SeededRandom::from_seeds(&[self.seed, u64::from(round), 1]);
        let drawn = || draw_trigger_point(choice.fault, &self.messages, &mut random);
        let point = choice.point.or_else(drawn)?;
        Some(ScheduledFault::new(choice.fault, FaultTrigger::OnMessage(point)))
    }
}

#[cfg(test)]
mod tests {
    use holdfast_proto::Opcode;

    use super::*;

    fn messages() -> MessageCounts {
        let requests = [(Opcode::NEGOTIATE, 1), (Opcode::CREATE, 2), (Opcode::WRITE, 9)];
        let requests = requests.map(|(command, count)| (MessageKind::Request(command), count));
        requests.into_iter().chain([(MessageKind::Break, 1)]).collect()
    }

    fn all() -> Vec<FaultChoice> {
        Fault::ALL.map(|fault| FaultChoice { fault, point: None }).to_vec()
    }

    #[test]
    fn equal_seeds_give_equal_faults_and_each_fault_has_its_turn() {
        let faults = |seed| {
            let (schedule, inapplicable) = FaultSchedule::new(seed, &all(), messages());
            assert!(inapplicable.is_empty());
            (1..=32).map(|round| schedule.fault_for_round(round).unwrap()).collect::<Vec<_>>()
        };
        assert_eq!(faults(7), faults(7));
        assert_ne!(faults(7), faults(8));
        for turn in faults(7).chunks(Fault::ALL.len()) {
            let mut faults: Vec<Fault> = turn.iter().map(|scheduled| scheduled.fault).collect();
            faults.sort();
            assert_eq!(faults, Fault::ALL);
        }
    }

    #[test]
    fn faults_begin_with_requests_that_the_command_makes() {
        let (schedule, _) = FaultSchedule::new(1, &all(), messages());
        for round in 1..200 {
            let scheduled = schedule.fault_for_round(round).unwrap();
            let FaultTrigger::OnMessage(point) = scheduled.trigger else { panic!("{scheduled}") };
            assert!(scheduled.fault.can_trigger_on(point.message), "{scheduled}");
            assert!((1..=messages()[&point.message]).contains(&point.number), "{scheduled}");
        }
        let reads = MessageCounts::from([(MessageKind::Request(Opcode::READ), 1)]);
        let (_, inapplicable) = FaultSchedule::new(1, &all(), reads);
        assert_eq!(inapplicable, [Fault::DiskFull, Fault::BreakLate, Fault::BreakTwice]);
    }

    #[test]
    fn a_strike_is_read_as_it_is_written() {
        let text = "response-lost@create:1";
        let choice: FaultChoice = text.parse().unwrap();
        let (schedule, _) = FaultSchedule::new(3, &[choice], MessageCounts::new());
        assert_eq!(schedule.fault_for_round(5).unwrap().to_string(), text);
        assert!(
            "crash@".parse::<FaultChoice>().is_err() && "crahs".parse::<FaultChoice>().is_err()
        );
    }
}

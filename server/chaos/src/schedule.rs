//! Which fault comes in which round, and when: drawn from the seed, and from the messages of a round without faults.

use std::str::FromStr;

use super::fault::Fault;
use super::moment::{Message, Messages, Moment};
use super::random::Random;
use super::strike::{Begin, Strike};

/// A fault that the command line selects, such as `crash` or `crash@write:2`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Choice {
    pub fault: Fault,
    /// None if the seed determines it.
    pub moment: Option<Moment>,
}

impl FromStr for Choice {
    type Err = String;

    fn from_str(text: &str) -> Result<Choice, String> {
        let (name, moment) = match text.split_once('@') {
            Some((name, moment)) => (name, Some(moment.parse()?)),
            None => (text, None),
        };
        Ok(Choice { fault: Fault::from_name(name.trim())?, moment })
    }
}

/// The moments at which a fault can begin, if the rounds have these messages.
fn moments(fault: Fault, messages: &Messages) -> Vec<(Message, u32)> {
    let suitable = messages.iter().filter(|(message, _)| fault.begins_with(**message));
    suitable.map(|(message, count)| (*message, *count)).collect()
}

/// Draws a moment for a fault. Each kind of message is equally likely, however many there are. None if the fault
/// cannot begin with any of them.
pub fn draw_moment(fault: Fault, messages: &Messages, random: &mut Random) -> Option<Moment> {
    let moments = moments(fault, messages);
    let (message, count) = *moments.get(random.below(moments.len()))?;
    Some(Moment { message, number: 1 + random.below(count as usize) as u32 })
}

/// One fault for each round. All selected faults have their turn before one comes again.
pub struct Schedule {
    seed: u64,
    choices: Vec<Choice>,
    messages: Messages,
}

impl Schedule {
    /// Creates the schedule. Also returns the faults that cannot happen to the command.
    pub fn new(seed: u64, choices: &[Choice], messages: Messages) -> (Schedule, Vec<Fault>) {
        let fits = |choice: &&Choice| {
            choice.moment.is_some() || !moments(choice.fault, &messages).is_empty()
        };
        let (fitting, others): (Vec<&Choice>, Vec<&Choice>) = choices.iter().partition(fits);
        let choices = fitting.into_iter().copied().collect();
        let unfit = others.into_iter().map(|choice| choice.fault).collect();
        (Schedule { seed, choices, messages }, unfit)
    }

    /// The fault of a round, which counts from 1.
    pub fn strike(&self, round: u32) -> Option<Strike> {
        let index = round.saturating_sub(1) as usize;
        let turn = index / self.choices.len().max(1);
        let mut order = self.choices.clone();
        Random::of(&[self.seed, turn as u64]).shuffle(&mut order);
        let choice = order.get(index % order.len().max(1))?;
        let mut random = Random::of(&[self.seed, u64::from(round), 1]);
        let drawn = || draw_moment(choice.fault, &self.messages, &mut random);
        let moment = choice.moment.or_else(drawn)?;
        Some(Strike::new(choice.fault, Begin::With(moment)))
    }
}

#[cfg(test)]
mod tests {
    use holdfast_proto::Opcode;

    use super::*;

    fn messages() -> Messages {
        let requests = [(Opcode::NEGOTIATE, 1), (Opcode::CREATE, 2), (Opcode::WRITE, 9)];
        let requests = requests.map(|(command, count)| (Message::Request(command), count));
        requests.into_iter().chain([(Message::Break, 1)]).collect()
    }

    fn all() -> Vec<Choice> {
        Fault::ALL.map(|fault| Choice { fault, moment: None }).to_vec()
    }

    #[test]
    fn equal_seeds_give_equal_faults_and_each_fault_has_its_turn() {
        let strikes = |seed| {
            let (schedule, unfit) = Schedule::new(seed, &all(), messages());
            assert!(unfit.is_empty());
            (1..=32).map(|round| schedule.strike(round).unwrap()).collect::<Vec<_>>()
        };
        assert_eq!(strikes(7), strikes(7));
        assert_ne!(strikes(7), strikes(8));
        for turn in strikes(7).chunks(Fault::ALL.len()) {
            let mut faults: Vec<Fault> = turn.iter().map(|strike| strike.fault).collect();
            faults.sort();
            assert_eq!(faults, Fault::ALL);
        }
    }

    #[test]
    fn faults_begin_with_requests_that_the_command_makes() {
        let (schedule, _) = Schedule::new(1, &all(), messages());
        for round in 1..200 {
            let strike = schedule.strike(round).unwrap();
            let Begin::With(moment) = strike.begin else { panic!("{strike}") };
            assert!(strike.fault.begins_with(moment.message), "{strike}");
            assert!((1..=messages()[&moment.message]).contains(&moment.number), "{strike}");
        }
        let reads = Messages::from([(Message::Request(Opcode::READ), 1)]);
        let (_, unfit) = Schedule::new(1, &all(), reads);
        assert_eq!(unfit, [Fault::DiskFull, Fault::BreakLate, Fault::BreakTwice]);
    }

    #[test]
    fn a_strike_is_read_as_it_is_written() {
        let text = "response-lost@create:1";
        let choice: Choice = text.parse().unwrap();
        let (schedule, _) = Schedule::new(3, &[choice], Messages::new());
        assert_eq!(schedule.strike(5).unwrap().to_string(), text);
        assert!("crash@".parse::<Choice>().is_err() && "crahs".parse::<Choice>().is_err());
    }
}

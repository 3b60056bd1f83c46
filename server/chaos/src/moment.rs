//! The moment at which a fault begins: with a certain message of the round.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use holdfast_proto::Opcode;

use super::spelling;

/// Name of [`Message::Break`] on the command line.
const BREAK: &str = "break";

/// What rounds count.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Message {
    /// A request of the client.
    Request(Opcode),
    /// A notification of the server that asks for a lease or an oplock back.
    Break,
}

/// A message of a round: its kind, and its number among the messages of this kind, from 1.
///
/// Messages are counted, not milliseconds, so that a fault meets the command in the same state each time.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Moment {
    pub message: Message,
    pub number: u32,
}

/// How many messages of each kind a round had.
pub type Messages = BTreeMap<Message, u32>;

impl fmt::Display for Message {
    /// The form of the command line: `set-info`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Message::Request(command) => {
                let name = command.name().unwrap_or("unknown");
                f.write_str(&name.to_ascii_lowercase().replace('_', "-"))
            }
            Message::Break => f.write_str(BREAK),
        }
    }
}

impl fmt::Display for Moment {
    /// The form of the command line: `write:2`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.message, self.number)
    }
}

/// Every kind of message.
fn kinds() -> impl Iterator<Item = Message> {
    Opcode::ALL.iter().copied().map(Message::Request).chain([Message::Break])
}

impl FromStr for Moment {
    type Err = String;

    fn from_str(text: &str) -> Result<Moment, String> {
        let (name, number) = text.split_once([':', ' ']).unwrap_or((text, "1"));
        let wanted = name.to_ascii_lowercase().replace('_', "-");
        let message = kinds().find(|message| message.to_string() == wanted).ok_or_else(|| {
            let names: Vec<String> = kinds().map(|known| known.to_string()).collect();
            let names: Vec<&str> = names.iter().map(String::as_str).collect();
            format!("there is no request \"{name}\"; {}", spelling::remedy(&wanted, &names))
        })?;
        match number.trim().parse() {
            Ok(number) if number > 0 => Ok(Moment { message, number }),
            _ => Err(format!(
                "\"{text}\": write a request and its number from 1 on, such as write:2"
            )),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn moments_are_read_as_they_are_written() {
        for message in kinds() {
            let moment = Moment { message, number: 12 };
            assert_eq!(moment.to_string().parse(), Ok(moment));
        }
        let first = Moment { message: Message::Request(Opcode::SET_INFO), number: 1 };
        assert_eq!("set_info".parse(), Ok(first));
        assert_eq!("SET-INFO 1".parse(), Ok(first));
    }

    #[test]
    fn wrong_moments_are_explained() {
        let told = |text: &str| text.parse::<Moment>().unwrap_err();
        assert!(told("wirte:1").contains("did you mean \"write\"?"));
        assert!(told("write:0").contains("from 1 on"));
        assert!(told("write:x").contains("write:2"));
    }
}

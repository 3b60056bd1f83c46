//! Trigger points: the message of a round at which a fault is injected.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use anyhow::anyhow;
use holdfast_proto::Opcode;

use super::spelling;

/// Name of [`MessageKind::Break`] on the command line.
const BREAK: &str = "break";

/// The kinds of messages that are counted.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum MessageKind {
    /// A request of the client.
    Request(Opcode),
    /// A lease or oplock break notification.
    Break,
}

/// A message of a round: its kind, and its number among the messages of this kind, from 1.
///
/// Messages are counted, not milliseconds, so that a fault meets the command in the same state each
/// time.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct TriggerPoint {
    pub message: MessageKind,
    pub number: u32,
}

/// How many messages of each kind a round had.
pub type MessageCounts = BTreeMap<MessageKind, u32>;

impl fmt::Display for MessageKind {
    /// The form of the command line: `set-info`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            MessageKind::Request(command) => {
                let name = command.name().unwrap_or("unknown");
                f.write_str(&name.to_ascii_lowercase().replace('_', "-"))
            }
            MessageKind::Break => f.write_str(BREAK),
        }
    }
}

impl fmt::Display for TriggerPoint {
    /// The form of the command line: `write:2`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.message, self.number)
    }
}

/// Every kind of message.
fn all_kinds() -> impl Iterator<Item = MessageKind> {
    Opcode::ALL.iter().copied().map(MessageKind::Request).chain([MessageKind::Break])
}

impl FromStr for TriggerPoint {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> anyhow::Result<TriggerPoint> {
        let (name, number) = text.split_once([':', ' ']).unwrap_or((text, "1"));
        let normalized = name.to_ascii_lowercase().replace('_', "-");
        let message =
            all_kinds().find(|message| message.to_string() == normalized).ok_or_else(|| {
                let names: Vec<String> = all_kinds().map(|known| known.to_string()).collect();
                let names: Vec<&str> = names.iter().map(String::as_str).collect();
                anyhow!(
                    "there is no request \"{name}\"; {}",
                    spelling::suggestion(&normalized, &names)
                )
            })?;
        match number.trim().parse() {
            Ok(number) if number > 0 => Ok(TriggerPoint { message, number }),
            _ => Err(anyhow!(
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
        for message in all_kinds() {
            let point = TriggerPoint { message, number: 12 };
            assert_eq!(point.to_string().parse::<TriggerPoint>().unwrap(), point);
        }
        let first = TriggerPoint { message: MessageKind::Request(Opcode::SET_INFO), number: 1 };
        assert_eq!("set_info".parse::<TriggerPoint>().unwrap(), first);
        assert_eq!("SET-INFO 1".parse::<TriggerPoint>().unwrap(), first);
    }

    #[test]
    fn wrong_moments_are_explained() {
        let error_for = |text: &str| text.parse::<TriggerPoint>().unwrap_err().to_string();
        assert!(error_for("wirte:1").contains("did you mean \"write\"?"));
        assert!(error_for("write:0").contains("from 1 on"));
        assert!(error_for("write:x").contains("write:2"));
    }
}

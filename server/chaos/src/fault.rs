//! The faults: their names, their effects, and what the specification requires of clients.

use std::fmt;
use std::time::Duration;

use anyhow::anyhow;
use holdfast_proto::Opcode;

use super::spelling;
use crate::trigger_point::MessageKind;

/// What goes wrong while the command works.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Fault {
    Crash,
    Freeze,
    Restart,
    RestartAll,
    Drain,
    Reset,
    ResponseLost,
    Cut,
    Silence,
    Slow,
    FewCredits,
    SessionExpired,
    HandleGone,
    DiskFull,
    BreakLate,
    BreakTwice,
}

/// Where a fault is injected.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum FaultLayer {
    /// A node of the cluster.
    Node,
    /// The connection between the command and its node.
    Connection,
    /// A response of the server.
    Response,
}

impl Fault {
    pub const ALL: [Fault; 16] = [
        Fault::Crash,
        Fault::Freeze,
        Fault::Restart,
        Fault::RestartAll,
        Fault::Drain,
        Fault::Reset,
        Fault::ResponseLost,
        Fault::Cut,
        Fault::Silence,
        Fault::Slow,
        Fault::FewCredits,
        Fault::SessionExpired,
        Fault::HandleGone,
        Fault::DiskFull,
        Fault::BreakLate,
        Fault::BreakTwice,
    ];

    /// Name on the command line and in results. Plans may use "_" instead of "-".
    pub fn name(self) -> &'static str {
        match self {
            Fault::Crash => "crash",
            Fault::Freeze => "freeze",
            Fault::Restart => "restart",
            Fault::RestartAll => "restart-all",
            Fault::Drain => "drain",
            Fault::Reset => "reset",
            Fault::ResponseLost => "response-lost",
            Fault::Cut => "cut",
            Fault::Silence => "silence",
            Fault::Slow => "slow",
            Fault::FewCredits => "few-credits",
            Fault::SessionExpired => "session-expired",
            Fault::HandleGone => "handle-gone",
            Fault::DiskFull => "disk-full",
            Fault::BreakLate => "break-late",
            Fault::BreakTwice => "break-twice",
        }
    }

    /// Finds a fault by its name.
    ///
    /// # Errors
    /// The name is unknown. The message suggests the nearest one, or lists all.
    pub fn from_name(name: &str) -> anyhow::Result<Fault> {
        let normalized = name.to_ascii_lowercase().replace('_', "-");
        let found = Fault::ALL.into_iter().find(|fault| fault.name() == normalized);
        found.ok_or_else(|| {
            let names = Fault::ALL.map(Fault::name);
            anyhow!("there is no fault \"{name}\"; {}", spelling::suggestion(&normalized, &names))
        })
    }

    /// A description of the fault for users.
    pub fn help(self) -> &'static str {
        match self {
            Fault::Crash => "the node is killed (SIGKILL) and starts again",
            Fault::Freeze => {
                "the node stands still (SIGSTOP); the others fence it and take over, unless it goes on in time"
            }
            Fault::Restart => "the node ends in order (SIGTERM) and starts again",
            Fault::RestartAll => {
                "all nodes end in order (SIGTERM) at the same time, and start again"
            }
            Fault::Drain => "an administrator takes the node out of service",
            Fault::Reset => "the connection is reset; the request does not reach the server",
            Fault::ResponseLost => {
                "the server carries the request out, and the connection is reset before the response arrives"
            }
            Fault::Cut => "the connection ends in the middle of the response",
            Fault::Silence => {
                "for a while nothing arrives from the server; the connection stays open"
            }
            Fault::Slow => "for a while every message arrives late, in both directions",
            Fault::FewCredits => {
                "for a while the server grants no more credits than the one that is required"
            }
            Fault::SessionExpired => "the session has expired; the server wants a new logon",
            Fault::HandleGone => {
                "the connection is reset, and everything that was open is closed before the client returns"
            }
            Fault::DiskFull => "for a while the server has no space for data",
            Fault::BreakLate => {
                "the server's request to give up a lease arrives late; everything else arrives in time"
            }
            Fault::BreakTwice => "the server's request to give up a lease arrives twice",
        }
    }

    /// The section of \[MS-SMB2\] that applies, and what it requires of the client.
    pub fn expected_client_behaviour(self) -> (&'static str, &'static str) {
        match self {
            Fault::Crash
            | Fault::Restart
            | Fault::RestartAll
            | Fault::Drain
            | Fault::Reset
            | Fault::Cut => ("3.2.7.1", "connect again, and reopen durable handles"),
            Fault::Freeze | Fault::Silence => {
                ("3.2.6.1", "wait, or give up after a time limit of its own and connect again")
            }
            Fault::ResponseLost => (
                "3.2.7.1",
                "connect again, and find out whether the request was carried out, or replay it",
            ),
            Fault::Slow => ("3.2.6.1", "wait"),
            Fault::FewCredits => ("3.2.4.1.2", "send smaller requests, or one after the other"),
            Fault::SessionExpired => {
                ("3.2.5.1.6", "log on again in the same session, and repeat the request")
            }
            Fault::HandleGone => {
                ("3.2.5.8", "notice that the handle is lost, and open the file anew")
            }
            Fault::DiskFull => ("3.2.5.12", "report the error, or try again; never report success"),
            Fault::BreakLate => (
                "3.2.5.19",
                "acknowledge it whenever it comes, or ignore it if the file is closed by then",
            ),
            Fault::BreakTwice => {
                ("3.2.5.19", "give the lease up once, and go on if the second answer is refused")
            }
        }
    }

    pub fn layer(self) -> FaultLayer {
        match self {
            Fault::Crash | Fault::Freeze | Fault::Restart | Fault::RestartAll | Fault::Drain => {
                FaultLayer::Node
            }
            Fault::Reset
            | Fault::ResponseLost
            | Fault::Cut
            | Fault::Silence
            | Fault::Slow
            | Fault::HandleGone => FaultLayer::Connection,
            Fault::FewCredits
            | Fault::SessionExpired
            | Fault::DiskFull
            | Fault::BreakLate
            | Fault::BreakTwice => FaultLayer::Response,
        }
    }

    /// The duration of the fault unless a plan sets one. None for an instantaneous fault.
    pub fn default_duration(self) -> Option<Duration> {
        match self {
            // Longer than the other nodes wait before they fence an unresponsive node.
            Fault::Freeze => Some(Duration::from_secs(10)),
            Fault::Silence | Fault::Slow | Fault::FewCredits => Some(Duration::from_secs(3)),
            Fault::BreakLate => Some(Duration::from_secs(2)),
            Fault::DiskFull => Some(Duration::from_secs(1)),
            _ => None,
        }
    }

    /// True if clients must connect again after the fault.
    pub fn ends_connections(self) -> bool {
        match self {
            Fault::Crash | Fault::Restart | Fault::RestartAll | Fault::Drain => true,
            Fault::Reset | Fault::ResponseLost | Fault::Cut | Fault::HandleGone => true,
            // A frozen node may resume before it is fenced.
            Fault::Freeze | Fault::Silence | Fault::Slow => false,
            Fault::FewCredits | Fault::SessionExpired | Fault::DiskFull => false,
            Fault::BreakLate | Fault::BreakTwice => false,
        }
    }

    /// True if the node first lets its clients come to rest.
    pub fn is_planned_stop(self) -> bool {
        matches!(self, Fault::Restart | Fault::RestartAll | Fault::Drain)
    }

    /// True if the fault targets one node, which a plan can choose.
    pub fn has_target(self) -> bool {
        self.layer() == FaultLayer::Node && self != Fault::RestartAll
    }

    /// True if a command may exit with an error under this fault: no client can store data on a
    /// full disk.
    pub fn permits_failure(self) -> bool {
        self == Fault::DiskFull
    }

    /// True if the fault has an effect when it is asked to begin with a message of this kind.
    pub fn can_begin_with(self, message: MessageKind) -> bool {
        let is_break_fault = matches!(self, Fault::BreakLate | Fault::BreakTwice);
        !is_break_fault || message == MessageKind::Break
    }

    /// True if a message of this kind can trigger the fault. Logon messages trigger faults only on
    /// explicit request, because the client has no state to lose yet.
    pub fn can_trigger_on(self, message: MessageKind) -> bool {
        let is_break_fault = matches!(self, Fault::BreakLate | Fault::BreakTwice);
        let MessageKind::Request(command) = message else {
            return is_break_fault || self.layer() == FaultLayer::Node || self == Fault::Reset;
        };
        match self {
            _ if is_break_fault => false,
            Fault::DiskFull => command == Opcode::WRITE,
            // Something must be open.
            Fault::HandleGone => matches!(
                command,
                Opcode::READ
                    | Opcode::WRITE
                    | Opcode::FLUSH
                    | Opcode::SET_INFO
                    | Opcode::QUERY_DIRECTORY
                    | Opcode::CLOSE
            ),
            // A server still processes these two in an expired session ([MS-SMB2] 3.3.5.2.9).
            Fault::SessionExpired if matches!(command, Opcode::CLOSE | Opcode::LOCK) => false,
            _ => !matches!(
                command,
                Opcode::NEGOTIATE
                    | Opcode::SESSION_SETUP
                    | Opcode::TREE_DISCONNECT
                    | Opcode::LOGOFF
                    | Opcode::CANCEL
                    | Opcode::ECHO
            ),
        }
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// The text of `--list`.
pub fn list() -> String {
    let mut text = String::new();
    for (layer, title) in [
        (FaultLayer::Node, "The node that serves the command"),
        (FaultLayer::Connection, "The connection between the command and its node"),
        (FaultLayer::Response, "What the server answers"),
    ] {
        text += &format!("{title}:\n");
        for fault in Fault::ALL.into_iter().filter(|fault| fault.layer() == layer) {
            let (section, expected) = fault.expected_client_behaviour();
            let duration =
                fault.default_duration().map(|duration| format!(" ({} s)", duration.as_secs()));
            text += &format!(
                "  {:<16} {}{}\n  {:<16} the client is to {expected} ([MS-SMB2] {section})\n",
                fault.name(),
                fault.help(),
                duration.unwrap_or_default(),
                ""
            );
        }
        text += "\n";
    }
    text.truncate(text.trim_end().len());
    text + "\n"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn faults_are_found_by_name_and_listed_once() {
        let listed = list();
        for fault in Fault::ALL {
            assert_eq!(Fault::from_name(fault.name()).unwrap(), fault);
            assert_eq!(Fault::from_name(&fault.name().replace('-', "_")).unwrap(), fault);
            assert_eq!(listed.matches(&format!("\n  {} ", fault.name())).count(), 1, "{fault}");
        }
    }

    #[test]
    fn a_wrong_name_is_answered_by_the_nearest_one() {
        let message = Fault::from_name("respons-lost").unwrap_err().to_string();
        assert!(message.contains("did you mean \"response-lost\"?"), "{message}");
        let message = Fault::from_name("earthquake").unwrap_err().to_string();
        assert!(message.contains("crash, freeze"), "{message}");
    }
}

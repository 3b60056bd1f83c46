//! Delivers a notification through the host's `sendmail`, and to the `notify_command`.

use std::path::Path;

use holdfast_system::program::ExternalCommand;
use holdfast_system::program::supervised::{self, Termination};

use crate::config::MaintenanceSettings;
use crate::config::external_command;

/// Where every mail system puts this program (Linux Standard Base).
pub const SENDMAIL: &str = "/usr/sbin/sendmail";
/// With four bytes for each, a line stays within the 998 bytes of RFC 5322.
const LINE_CHARACTERS_MAX: usize = 240;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Notification {
    /// OK, WARNING, CRITICAL or TEST.
    pub state: &'static str,
    pub subject: String,
    pub body: String,
}

/// The result of one way of delivery: a phrase for what was done, or for why it has failed.
pub type Delivery = Result<String, String>;

impl Notification {
    /// Tries every way that the settings name.
    pub async fn deliver(&self, settings: &MaintenanceSettings) -> Vec<Delivery> {
        let mut deliveries = Vec::new();
        if !settings.mail.is_empty() {
            deliveries.push(self.send_mail(&settings.mail).await);
        }
        if let Some(command) = &settings.notify_command {
            let environment =
                [("HOLDFAST_STATE", self.state.to_owned()), ("HOLDFAST_SUBJECT", self.header())];
            let ran = run(command, &environment, &self.body).await;
            deliveries.push(ran.map(|()| format!("{} has succeeded", command.program.display())));
        }
        deliveries
    }

    async fn send_mail(&self, recipients: &[String]) -> Delivery {
        if !Path::new(SENDMAIL).exists() {
            return Err(format!(
                "there is no {SENDMAIL}: install a mail system, such as postfix, dma or msmtp-mta"
            ));
        }
        // -oi: a line with a dot does not end the mail.
        let options = ["-oi", "--"].map(str::to_owned);
        let command = ExternalCommand {
            program: SENDMAIL.into(),
            arguments: [&options, recipients].concat(),
            timeout: MaintenanceSettings::DELIVERY_TIMEOUT,
        };
        run(&command, &[], &self.mail(recipients)).await?;
        Ok(format!("sendmail has accepted a mail to {}", recipients.join(", ")))
    }

    /// The subject as one line of ASCII, whatever names it contains.
    fn header(&self) -> String {
        let safe = |c: char| if c.is_ascii_graphic() || c == ' ' { c } else { '?' };
        let line: String = self.subject.chars().map(safe).take(LINE_CHARACTERS_MAX).collect();
        // Mail programs would decode what follows (RFC 2047).
        line.replace("=?", "= ?")
    }

    fn mail(&self, recipients: &[String]) -> String {
        let mut mail = format!(
            "To: {}\nSubject: {}\nAuto-Submitted: auto-generated\nMIME-Version: 1.0\n\
             Content-Type: text/plain; charset=utf-8\nContent-Transfer-Encoding: 8bit\n\n",
            recipients.join(",\n "),
            self.header()
        );
        for line in self.body.lines() {
            for (index, character) in line.chars().enumerate() {
                if index > 0 && index % LINE_CHARACTERS_MAX == 0 {
                    mail.push('\n');
                }
                mail.push(character);
            }
            mail.push('\n');
        }
        mail
    }
}

async fn run(
    command: &ExternalCommand,
    environment: &[(&str, String)],
    input: &str,
) -> Result<(), String> {
    let checked = match rustix::process::geteuid().is_root() {
        true => external_command::check_program_for_root(&command.program),
        false => external_command::check_program(&command.program),
    };
    checked.map_err(|problem| problem.to_string())?;
    match supervised::hand_over(command, environment, input.as_bytes()).await {
        (Termination::Exited(0), _) => Ok(()),
        (termination, output) => {
            Err(format!("{}: {termination}; output: \"{output}\"", command.program.display()))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_adds_no_header_and_no_line_that_is_too_long() {
        let notification = Notification {
            state: "WARNING",
            subject: "share \u{e4}\r\nBcc: x =?utf-8?q?a?=".to_owned(),
            body: "\u{1f4be}".repeat(1000),
        };
        let mail = notification.mail(&["root".to_owned()]);
        let (headers, body) = mail.split_once("\n\n").unwrap();
        assert!(headers.contains("\nSubject: share ???Bcc: x = ?utf-8?q?a?=\n"), "{headers}");
        assert!(body.lines().all(|line| line.len() <= 998));
        assert_eq!(body.replace('\n', ""), notification.body);
    }
}

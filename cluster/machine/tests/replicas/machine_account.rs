//! Changes of the machine password, mixed with handovers and with commands of nodes that lag.

use super::*;

impl RandomWorkload {
    pub(super) fn machine_account_command(&mut self) -> Command {
        let keytab = Keytab(self.index.to_be_bytes().to_vec());
        let first = DomainSettings { realm: "R".to_owned(), ..DomainSettings::default() };
        let seen = match self.state.domain() {
            None => return Command::Cluster(ClusterCommand::SetDomain { settings: Some(first) }),
            Some(_) if self.rng.chance(20) => first,
            Some(settings) => settings.clone(),
        };
        let update = match self.rng.below(11) {
            0 => {
                return Command::Cluster(ClusterCommand::SetDomain {
                    settings: self.rng.chance(70).then_some(seen),
                });
            }
            1 => {
                return Command::Cluster(ClusterCommand::SetDomain {
                    settings: Some(DomainSettings { keytab, ..seen }),
                });
            }
            2 => {
                let sid = Sid::new(5, &[21, 1, 2, self.counter]);
                let info = DomainInfo { dns_name: seen.realm, sid, ..DomainInfo::default() };
                MachineAccountUpdate::RecordDomain { info }
            }
            3 => MachineAccountUpdate::RequestChange,
            4 => MachineAccountUpdate::RecordFailure {
                key_generation: seen.key_generation,
                reason: "no reply".to_owned(),
            },
            5..=7 => {
                let password = MachinePassword(keytab.0.clone());
                MachineAccountUpdate::BeginChange { previous: seen.keytab, keytab, password }
            }
            _ => MachineAccountUpdate::FinishChange { previous: seen.keytab, keytab },
        };
        Command::Cluster(ClusterCommand::UpdateMachineAccount { update })
    }

    /// A pending password stays with its keytab and is never replaced by another. A refusal changes nothing.
    pub(super) fn check_machine_account(
        &self,
        before: &ClusterState,
        command: &Command,
        outcome: &Outcome,
    ) {
        let pending = |state: &ClusterState| state.machine_account()?.pending_password.clone();
        if let Some(password) = pending(&self.state) {
            assert_eq!(password.0, self.state.domain().unwrap().keytab.0, "{command:?}");
            assert!(pending(before).is_none_or(|earlier| earlier == password), "{command:?}");
        }
        if matches!(outcome, Outcome::Refused(_)) {
            assert_eq!(self.state.domain(), before.domain());
            assert_eq!(self.state.machine_account(), before.machine_account());
        }
    }
}

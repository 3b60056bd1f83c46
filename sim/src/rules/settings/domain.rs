//! The membership in a domain, and the steps of a change of the cluster's password there (`docs/domain.md`).

use holdfast_cluster::command::{
    ClusterCommand, DomainInfo, DomainSettings, Keytab, MachineAccount, MachineAccountUpdate,
    MachinePassword, NtlmRule,
};
use holdfast_cluster::outcome::CommandRefusal::{
    AccessDenied, Exists, InUse, InvalidParameter, NotFound,
};
use holdfast_cluster::state::{ClusterState, limits};
use holdfast_log_sim::RandomChoice;
use holdfast_proto::types::Sid;

use super::{CommandRefusals, draw_text, numbered_sid};
use crate::rules::{RuleResult, RuleRun, expect};

const REALMS: [&str; 2] = ["A.EXAMPLE", "B.EXAMPLE"];

#[derive(Clone, Default)]
pub struct DomainModel {
    settings: Option<DomainSettings>,
    account: MachineAccount,
}

impl DomainModel {
    pub fn compare(&self, state: &ClusterState) -> RuleResult {
        expect("the domain", state.domain(), self.settings.as_ref())?;
        expect(
            "the account",
            state.machine_account(),
            self.settings.as_ref().map(|_| &self.account),
        )?;
        expect("the identity of the domain", state.domain_info(), self.account.domain.as_ref())
    }

    pub fn apply(&mut self, command: &ClusterCommand, refusals: &mut CommandRefusals) {
        match command {
            ClusterCommand::SetDomain { settings: None } => *self = DomainModel::default(),
            ClusterCommand::SetDomain { settings: Some(new) } => self.set_domain(new, refusals),
            ClusterCommand::UpdateMachineAccount { update } => {
                self.update_account(update, refusals)
            }
            _ => {}
        }
    }

    fn set_domain(&mut self, new: &DomainSettings, refusals: &mut CommandRefusals) {
        let is_valid = new.short_name.len() <= limits::TEXT_BYTES
            && new.keytab.0.len() <= limits::KEYTAB_BYTES
            && new.administrators.len() <= limits::USER_GROUPS
            && (new.ntlm != NtlmRule::AllUsers || new.password_days == 0);
        refusals.add_if(!is_valid, InvalidParameter);
        match self.settings.replace(new.clone()).filter(|old| old.realm == new.realm) {
            Some(old) if old.key_generation != new.key_generation => refusals.0.push(InUse),
            Some(old) if old.keytab == new.keytab => {}
            // A keytab that is handed over ends a change of the password.
            Some(_) => {
                self.account = MachineAccount {
                    domain: self.account.domain.take(),
                    ..MachineAccount::default()
                }
            }
            None => self.account = MachineAccount::default(),
        }
    }

    fn update_account(&mut self, update: &MachineAccountUpdate, refusals: &mut CommandRefusals) {
        let Some(settings) = &mut self.settings else { return refusals.0.push(NotFound) };
        let account = &mut self.account;
        // winbind needs the password of the account.
        let is_shared = settings.ntlm == NtlmRule::AllUsers;
        match update {
            MachineAccountUpdate::RecordDomain { info } => {
                refusals.add_if(info.dns_name.to_uppercase() != settings.realm, NotFound);
                let is_domain_sid = info.sid.sub_authorities.len() == 4;
                refusals.add_if(
                    info.forest_name.len() > limits::TEXT_BYTES || !is_domain_sid,
                    InvalidParameter,
                );
                account.domain = Some(info.clone());
            }
            MachineAccountUpdate::RequestChange => {
                refusals.add_if(is_shared, AccessDenied);
                account.change_requests += 1;
                account.failure = None;
            }
            MachineAccountUpdate::BeginChange { previous, keytab, password } => {
                refusals.add_if(is_shared, AccessDenied);
                refusals
                    .add_if(account.pending_password.replace(password.clone()).is_some(), Exists);
                replace_keytab(settings, previous, keytab, refusals);
            }
            MachineAccountUpdate::FinishChange { previous, keytab } => {
                refusals.add_if(account.pending_password.is_none(), NotFound);
                replace_keytab(settings, previous, keytab, refusals);
                *account = MachineAccount {
                    domain: account.domain.take(),
                    owns_password: true,
                    ..MachineAccount::default()
                };
            }
            MachineAccountUpdate::RecordFailure { key_generation, reason } => {
                refusals.add_if(*key_generation != settings.key_generation, InUse);
                refusals.add_if(reason.len() > limits::TEXT_BYTES, InvalidParameter);
                account.failure = Some(reason.clone());
            }
        }
    }

    pub fn draw_command(&self, run: &mut RuleRun) -> ClusterCommand {
        let current = self.settings.clone().unwrap_or_default();
        let key_generation = current.key_generation + u64::from(run.percent(12));
        let new_keytab = draw_keytab(run);
        let previous = run.vary(current.keytab, 20, &[Keytab(vec![9])]);
        let realm = run.vary(REALMS[0], 10, &REALMS);
        let update = match run.random.u8(..14) {
            0 if run.percent(40) => return ClusterCommand::SetDomain { settings: None },
            0..5 => {
                let administrators =
                    run.vary(0, 15, &[limits::USER_GROUPS, limits::USER_GROUPS + 1]);
                let settings = DomainSettings {
                    realm: realm.to_owned(),
                    keytab: if run.percent(50) { previous } else { new_keytab },
                    maps_names: run.percent(50),
                    ntlm: run.vary(
                        NtlmRule::ClusterUsers,
                        35,
                        &[NtlmRule::AllUsers, NtlmRule::Nobody],
                    ),
                    administrators: (0..administrators).map(numbered_sid).collect(),
                    short_name: draw_text(run),
                    password_days: run.pick(&[0, 30]),
                    key_generation,
                };
                return ClusterCommand::SetDomain { settings: Some(settings) };
            }
            5 | 6 => {
                let dns_name = realm.to_lowercase();
                let info = DomainInfo {
                    dns_name,
                    forest_name: draw_text(run),
                    sid: run.vary(Sid::new(5, &[21, 9, 9, 9]), 10, &[numbered_sid(0)]),
                    ..DomainInfo::default()
                };
                MachineAccountUpdate::RecordDomain { info }
            }
            7 => MachineAccountUpdate::RequestChange,
            8 | 9 => MachineAccountUpdate::BeginChange {
                previous,
                keytab: new_keytab,
                password: MachinePassword(vec![b'p']),
            },
            10 | 11 => MachineAccountUpdate::FinishChange { previous, keytab: new_keytab },
            _ => MachineAccountUpdate::RecordFailure { key_generation, reason: draw_text(run) },
        };
        ClusterCommand::UpdateMachineAccount { update }
    }
}

fn replace_keytab(
    settings: &mut DomainSettings,
    previous: &Keytab,
    keytab: &Keytab,
    refusals: &mut CommandRefusals,
) {
    refusals.add_if(settings.keytab != *previous, InUse);
    refusals.add_if(keytab.0.len() > limits::KEYTAB_BYTES, InvalidParameter);
    settings.keytab = keytab.clone();
    settings.key_generation += 1;
}

fn draw_keytab(run: &mut RuleRun) -> Keytab {
    Keytab(vec![
        run.random.u8(..4);
        run.vary(1, 8, &[limits::KEYTAB_BYTES, limits::KEYTAB_BYTES + 1])
    ])
}

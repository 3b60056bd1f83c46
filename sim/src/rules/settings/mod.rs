//! The settings of the cluster: random commands of administrators, valid ones and others, against a model of users,
//! shares and the rest. Each outcome is judged, and then what any node has.

mod accounts;
mod domain;
mod shares;
mod tables;

use holdfast_cluster::command::ClusterCommand;
use holdfast_cluster::outcome::{CommandRefusal, Outcome};
use holdfast_cluster::state::{ClusterState, limits};
use holdfast_log_sim::RandomChoice;
use holdfast_proto::types::Sid;

use super::{ExpectedRefusals, RuleResult, RuleRun, RuleViolation};
use accounts::AccountModel;
use domain::DomainModel;
use shares::ShareModel;
use tables::TableModel;

const COMMANDS: usize = 150;
/// The id of a transaction that was never begun.
const UNKNOWN_TRANSACTION: u64 = 0;

/// The reasons to refuse a command. It takes effect only if there is none.
type CommandRefusals = ExpectedRefusals<CommandRefusal>;

#[derive(Clone)]
struct SettingsModel {
    accounts: AccountModel,
    shares: ShareModel,
    domain: DomainModel,
    tables: TableModel,
}

pub async fn check(run: &mut RuleRun) -> RuleResult {
    let mut model = SettingsModel::of(&*run.any_state().await?);
    for _ in 0..COMMANDS {
        let commands = match run.random.u8(..100) {
            0..8 => model.draw_transaction(run),
            8 => tables::draw_filling(run),
            _ => vec![model.draw_command(run)],
        };
        run.begin_case(&commands);
        let mut staged = Vec::new();
        for command in commands {
            let refusals = model.apply(&command, &mut staged);
            let refusal = match run.submit(command.into()).await? {
                Outcome::Done => None,
                Outcome::Refused(refusal) => Some(refusal),
                other => return Err(RuleViolation(format!("a command has the outcome {other:?}"))),
            };
            refusals.check("the command", refusal)?;
        }
        model.compare(&*run.any_state().await?)?;
    }
    Ok(())
}

impl SettingsModel {
    fn of(state: &ClusterState) -> SettingsModel {
        SettingsModel {
            accounts: AccountModel::of(state),
            shares: ShareModel::of(state),
            domain: DomainModel::default(),
            tables: TableModel::default(),
        }
    }

    fn compare(&self, state: &ClusterState) -> RuleResult {
        self.accounts.compare(state)?;
        self.shares.compare(state)?;
        self.domain.compare(state)?;
        self.tables.compare(state)
    }

    fn draw_command(&self, run: &mut RuleRun) -> ClusterCommand {
        match run.random.u8(..100) {
            0..35 => accounts::draw_command(run),
            35..70 => shares::draw_command(run),
            70..85 => self.domain.draw_command(run),
            _ => tables::draw_command(run),
        }
    }

    /// The parts of one transaction. One of them may be missing, or belong to another transaction.
    fn draw_transaction(&self, run: &mut RuleRun) -> Vec<ClusterCommand> {
        let id = run.random.u64(UNKNOWN_TRANSACTION + 1..);
        let parts = run.random.u32(1..4);
        let next_rid = self.accounts.next_rid + u32::from(run.percent(10));
        let mut all_parts = Vec::new();
        // Most commands that are drawn alone are refused, and one of them would undo the rest.
        let mut preview = self.clone();
        for part in 0..parts {
            let mut commands =
                vec![self.draw_command(run), self.draw_command(run), self.draw_command(run)];
            commands.retain(|command| {
                may_be_in_transaction(command) && preview.apply_single(command).is_empty()
                    || run.percent(6)
            });
            let is_disturbed = part > 0 && run.percent(15);
            if is_disturbed && run.percent(50) {
                continue;
            }
            let transaction = if is_disturbed { UNKNOWN_TRANSACTION } else { id };
            all_parts.push(ClusterCommand::ChangeSettings {
                transaction,
                part,
                parts,
                commands,
                next_rid,
            });
        }
        all_parts
    }

    /// Carries out a command. `staged` has the earlier parts of its transaction.
    fn apply(
        &mut self,
        command: &ClusterCommand,
        staged: &mut Vec<Vec<ClusterCommand>>,
    ) -> CommandRefusals {
        let ClusterCommand::ChangeSettings { transaction, part, parts, commands, next_rid } =
            command
        else {
            return self.apply_single(command);
        };
        let mut refusals = CommandRefusals::new();
        refusals
            .add_if(!commands.iter().all(may_be_in_transaction), CommandRefusal::InvalidParameter);
        refusals.add_if(
            *transaction == UNKNOWN_TRANSACTION || *part as usize != staged.len(),
            CommandRefusal::NotFound,
        );
        if !refusals.is_empty() {
            return refusals;
        }
        staged.push(commands.clone());
        if part + 1 < *parts {
            return refusals;
        }
        refusals.add_if(*next_rid != self.accounts.next_rid, CommandRefusal::Exists);
        let mut changed = self.clone();
        for command in staged.iter().flatten() {
            if refusals.is_empty() {
                refusals = changed.apply_single(command);
            }
        }
        if refusals.is_empty() {
            *self = changed;
        }
        refusals
    }

    /// Each part of the model ignores the commands of the others, and is restored if it refuses.
    fn apply_single(&mut self, command: &ClusterCommand) -> CommandRefusals {
        let before = self.clone();
        let mut refusals = CommandRefusals::new();
        self.accounts.apply(command, &mut refusals);
        self.shares.apply(command, &mut refusals);
        self.domain.apply(command, &mut refusals);
        self.tables.apply(command, &mut refusals);
        if !refusals.is_empty() {
            *self = before;
        }
        refusals
    }
}

/// True for the commands that `holdfast apply` needs.
fn may_be_in_transaction(command: &ClusterCommand) -> bool {
    !matches!(
        command,
        ClusterCommand::ImportUsers { .. }
            | ClusterCommand::ChangePassword { .. }
            | ClusterCommand::ChangeShareAccess { .. }
            | ClusterCommand::RenameShare { .. }
            | ClusterCommand::UpdateMachineAccount { .. }
            | ClusterCommand::AddConsoleToken { .. }
            | ClusterCommand::RemoveConsoleToken { .. }
            | ClusterCommand::JudgeVolume { .. }
            | ClusterCommand::RecordVolumeGuid { .. }
            | ClusterCommand::RecordAuthenticator { .. }
    )
}

/// One of three names in either case. Rarely an empty one, the longest one, or one that is too long.
fn draw_name(run: &mut RuleRun, prefix: &str) -> String {
    let name = format!("{prefix}{}", run.pick(&["a", "b", "c", "A"]));
    let length = run.vary(name.len(), 8, &[0, limits::TEXT_BYTES, limits::TEXT_BYTES + 1]);
    name.chars().chain(std::iter::repeat('x')).take(length).collect()
}

/// A short text, or rarely one at the limit or beyond it.
fn draw_text(run: &mut RuleRun) -> String {
    "x".repeat(run.vary(1, 10, &[0, limits::TEXT_BYTES, limits::TEXT_BYTES + 1]))
}

fn is_valid_name(name: &str) -> bool {
    (1..=limits::TEXT_BYTES).contains(&name.len())
}

/// Names are compared without case.
fn name_key(name: &str) -> String {
    name.to_uppercase()
}

fn numbered_sid(number: usize) -> Sid {
    Sid::new(5, &[21, 9, 9, 9, number as u32])
}

/// [MS-DTYP] 2.4.2.2 allows 15 subauthorities.
fn draw_sid(run: &mut RuleRun) -> Sid {
    let usual = numbered_sid(run.random.usize(..3));
    run.vary(usual, 10, &[Sid::new(5, &[1; 15]), Sid::new(5, &[1; 16])])
}

fn is_valid_sid(sid: &Sid) -> bool {
    sid.sub_authorities.len() <= 15
}

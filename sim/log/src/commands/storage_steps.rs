//! Carries out storage steps, and draws the commands that end them.

use std::collections::BTreeMap;

use holdfast_cluster::command::{Command, IntentId, RestoreStep};
use holdfast_cluster::state::{Intent, NameHolder};
use holdfast_proto::types::CreateAction;

use super::CommandSource;
use crate::random::RandomChoice;
use crate::{since, tree};

const FAILURE_PERCENT: u8 = 8;

/// The command that ends each step that was carried out. A node that takes a step over finds the same result.
pub type PerformedSteps = BTreeMap<NameHolder, Command>;

pub fn end(source: &mut CommandSource<'_>) -> Option<Command> {
    let view = source.view;
    let owner = source.own_incarnation();
    let intents = view
        .intents()
        .filter(|(_, intent)| intent.owner == owner)
        .map(|(id, _)| NameHolder::Intent(id));
    let duties = view
        .duties()
        .filter(|record| record.owner == owner)
        .map(|record| NameHolder::Duty(record.duty.id));
    let step = source.any_of(intents.chain(duties))?;
    if let Some(command) = source.performed_steps.get(&step) {
        return Some(command.clone());
    }
    let command = match step {
        NameHolder::Intent(id) => perform_create(source, id, view.intent(id)?),
        NameHolder::Duty(duty) => {
            let done = !source.percent(FAILURE_PERCENT)
                && source.tree.perform(&view.duty(duty)?.duty.kind);
            Command::EndDuty { duty, done }
        }
    };
    source.performed_steps.insert(step, command.clone());
    Some(command)
}

/// Restores a file, a directory, or the content of a directory, which may be the root of its volume.
pub fn restore(source: &mut CommandSource<'_>) -> Option<Command> {
    let volume = source.volume();
    let directory = source.percent(60);
    let is_root = directory && source.percent(15);
    let location = if is_root { tree::root(volume).1 } else { source.location(volume, directory) };
    let replace = source.tree.file_at(&location);
    let staying = replace.filter(|_| is_root || directory && source.percent(40));
    let file = staying.unwrap_or_else(|| source.tree.new_file(volume, directory));
    let step = RestoreStep { id: 1, file, location, replace, directory };
    let looked_up_at = source.view.name_version();
    source.may_use(since::RESTORES).then_some(Command::BeginRestore { step, looked_up_at })
}

fn perform_create(source: &mut CommandSource<'_>, id: IntentId, intent: &Intent) -> Command {
    let location = intent.location.clone();
    let existing = intent.target.or(intent.staged.map(|staged| staged.file));
    let file = existing.unwrap_or_else(|| source.tree.new_file(intent.volume(), intent.directory));
    let (is_done, action) = match intent.target {
        _ if source.percent(FAILURE_PERCENT) => (false, CreateAction::Opened),
        Some(_) => (source.tree.resolve(&location) == Some(file), CreateAction::Overwritten),
        None => (source.tree.link(&location, file), CreateAction::Created),
    };
    if !is_done {
        Command::FailCreate {
            intent: id,
            untouched: source.view.version() >= since::STEP_CONFLICTS && source.percent(50),
        }
    } else if intent.staged.is_some() {
        Command::EndCreate { intent: id, file }
    } else {
        Command::GrantCreate { intent: id, file, action, location }
    }
}

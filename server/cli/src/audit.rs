//! `holdfast audit`: chooses what the nodes write to their audit logs.

use anyhow::bail;
use clap::{Args, Subcommand};
use holdfast_admin::pb;
use holdfast_host::audit::AuditKind;
use holdfast_terminal::json;
use holdfast_terminal::listing::{ListFormat, TableColumns};
use holdfast_terminal::node_selector::{NodeSelector, print_success};
use holdfast_terminal::{CommandResult, block_on};
use serde_json::{Value, json};

pub const LONG_ABOUT: &str = "Choose what the nodes write to their audit logs.\n\n\
    Each node writes lines of JSON to audit/audit.jsonl in its data directory. A file has at most 64 MiB; four older \
    ones are kept beside it. Clients never wait for the log. If the disk is too slow, events are dropped, and the log \
    tells how many.";

/// Commands for the audit log.
#[derive(Subcommand)]
pub enum AuditCommand {
    /// Set which events are recorded, for the whole cluster or one share
    #[command(after_help = "Examples:\n  \
        holdfast audit set logons administration\n  \
        holdfast audit set --share projects changes deletions refusals\n  \
        holdfast audit set none")]
    Set(SetAuditArguments),
    /// Show which events are recorded
    #[command(aliases = ["list", "ls"])]
    Show {
        #[command(flatten)]
        format: ListFormat,
        #[command(flatten)]
        node: NodeSelector,
    },
}

/// Which events to record.
#[derive(Args)]
pub struct SetAuditArguments {
    /// The events. They replace those that were recorded before. Write none to record nothing
    #[arg(required = true, value_name = "EVENTS", value_parser = kind_names())]
    kinds: Vec<String>,
    /// Record them on this share, besides what is recorded for the whole cluster
    #[arg(long, default_value = "", hide_default_value = true)]
    share: String,
    #[command(flatten)]
    node: NodeSelector,
}

/// Argument for no events.
const NO_EVENTS: &str = "none";

fn kind_names() -> Vec<&'static str> {
    AuditKind::ALL.into_iter().map(AuditKind::name).chain([NO_EVENTS]).collect()
}

pub fn run(command: AuditCommand) -> CommandResult {
    block_on(async {
        match command {
            AuditCommand::Set(SetAuditArguments { mut kinds, share, node }) => {
                if kinds.len() > 1 && kinds.iter().any(|kind| kind == NO_EVENTS) {
                    bail!("{NO_EVENTS} cannot be given together with events");
                }
                kinds.retain(|kind| kind != NO_EVENTS);
                let summary =
                    if kinds.is_empty() { NO_EVENTS.to_owned() } else { kinds.join(", ") };
                node.connect().await?.set_audit(&share, kinds).await?;
                print_success(format_args!("Recorded events: {summary}"))
            }
            AuditCommand::Show { format, node } => {
                let settings = node.connect().await?.audit_settings().await?;
                format.print(&settings, setting_json, COLUMNS, format_setting);
                Ok(())
            }
        }
    })
}

const COLUMNS: TableColumns<'static, pb::AuditSetting> = &[
    ("SHARE", |setting| share_label(setting).to_owned()),
    ("EVENTS", |setting| format_kinds(setting)),
];

fn share_label(setting: &pb::AuditSetting) -> &str {
    if setting.share.is_empty() { "(all)" } else { &setting.share }
}

fn format_kinds(setting: &pb::AuditSetting) -> String {
    if setting.kinds.is_empty() { NO_EVENTS.to_owned() } else { setting.kinds.join(", ") }
}

fn format_setting(setting: &pb::AuditSetting) -> String {
    format!("{}  {}", share_label(setting), format_kinds(setting))
}

fn setting_json(setting: &pb::AuditSetting) -> Value {
    let share = json::nonempty(&setting.share);

    json!({ "share": share, "events": setting.kinds })
}

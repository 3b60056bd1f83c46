//! The steps for the privileges of users and groups.

use std::collections::BTreeMap;

use holdfast_cluster::command::ClusterCommand;
use holdfast_proto::types::{Privileges, Sid};

use super::{PlanBuilder, PlanStep};
use crate::built_in_names::NameUse;
use crate::policy_values::parse_privileges;
use crate::settings::share_section::account_names;

impl PlanBuilder<'_> {
    pub(super) fn plan_privileges(&mut self) {
        let grants = self.before.cluster().into_iter().flat_map(|cluster| &cluster.privileges);
        let mut unlisted: BTreeMap<Sid, Privileges> =
            grants.map(|grant| (grant.sid.clone(), grant.privileges)).collect();
        for (index, section) in self.file.privileges.iter().enumerate() {
            let item =
                self.item(format!("privileges of \"{}\"", section.account), "privilege", index);
            let sid =
                self.resolve_accounts(&item, "account", &section.account, NameUse::Other).pop();
            let granted = self.check(&item, "grant", parse_privileges(&section.grant));
            let (Some(sid), Some(granted)) = (sid, granted) else { continue };
            let held = unlisted.remove(&sid).unwrap_or_default();
            let is_set = held == granted || !held.is_empty();
            self.add_step(PlanStep {
                item,
                kind: self.compare(is_set.then_some(held), |held| held == granted),
                commands: vec![ClusterCommand::ChangePrivileges {
                    sid,
                    granted,
                    revoked: held.without(granted),
                }],
                details: vec![format!("grant: {:?} -> {:?}", held.names(), granted.names())],
            });
        }
        let names = account_names(self.before);
        let missing = unlisted.into_iter().map(|(sid, revoked)| {
            let account = names.get(&sid).cloned().unwrap_or_else(|| sid.to_string());
            (
                format!("privileges of \"{account}\""),
                ClusterCommand::ChangePrivileges { sid, granted: Privileges::NONE, revoked },
            )
        });
        self.plan_missing(missing.collect());
    }
}

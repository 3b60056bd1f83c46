//! The steps for the privileges of users and groups.

use std::collections::BTreeMap;

use holdfast_cluster::command::ClusterCommand;
use holdfast_proto::types::{Privileges, Sid};

use super::{PlanBuilder, PlanStep};
use crate::built_in_names::NameUse;
use crate::policy_values::parse_privileges;
use crate::settings::share_section::account_names;
use crate::users::sids_of_account;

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
            let sid = self.stored_sid(&sid);
            let held = unlisted.remove(&sid).unwrap_or_default();
            let mut commands = vec![ClusterCommand::ChangePrivileges {
                sid: sid.clone(),
                granted,
                revoked: held.without(granted),
            }];
            let mut held_in_all = held;
            for other in self.other_sids(&sid, &section.account) {
                let Some(revoked) = unlisted.remove(&other) else { continue };
                held_in_all |= revoked;
                let granted = Privileges::NONE;
                commands.push(ClusterCommand::ChangePrivileges { sid: other, granted, revoked });
            }
            let is_equal = held == granted && commands.len() == 1;
            let is_set = is_equal || !held_in_all.is_empty();
            self.add_step(PlanStep {
                item,
                kind: self.compare(is_set.then_some(()), |()| is_equal),
                commands,
                details: vec![format!("grant: {:?} -> {:?}", held_in_all.names(), granted.names())],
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

    /// The other SIDs that the section of `account` stands for, unless they have sections of their own. `sid` is the stored one.
    fn other_sids(&self, sid: &Sid, account: &str) -> Vec<Sid> {
        let mut sids = match account.parse::<Sid>() {
            Ok(written) => vec![written],
            Err(_) => sids_of_account(&self.dry_run.state, sid),
        };
        let has_own_section = |other: &Sid| {
            let text = other.to_string();
            self.file.privileges.iter().any(|it| it.account == text && it.account != account)
        };
        sids.retain(|other| other != sid && !has_own_section(other));
        sids
    }
}

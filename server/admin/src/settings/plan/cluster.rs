//! The steps for settings of the whole cluster, its domain and its addresses.

use holdfast_cluster::command::ClusterCommand;
use holdfast_proto::types::VolumeId;

use super::{PlanBuilder, PlanStep};
use crate::audit::names_from_mask;
use crate::settings::changes::differences;
use crate::settings::file::DomainSection;

impl PlanBuilder<'_> {
    /// A cluster with the default counts as having no setting, so that an import sets it without `--replace`.
    pub(super) fn plan_cluster(&mut self) {
        let (Some(section), Some(cluster)) = (&self.file.cluster, self.before.cluster()) else {
            return;
        };
        let required = section.encryption_required;
        let accept_unencrypted = section.accept_unencrypted;
        let marked_shares_only = section.encrypt_marked_shares_only;
        let present =
            [cluster.encrypt_data, cluster.accept_unencrypted, cluster.encrypt_marked_shares_only];
        let is_equal = present == [required, accept_unencrypted, marked_shares_only];
        let is_set = is_equal || present.contains(&true);
        self.add_step(PlanStep {
            item: self.item("encryption of sessions".to_owned(), "cluster", 0),
            kind: self.compare(is_set.then_some(()), |()| is_equal),
            commands: vec![ClusterCommand::SetEncryption {
                required,
                accept_unencrypted,
                marked_shares_only,
            }],
            details: vec![
                format!("encryption_required = {required}"),
                format!("accept_unencrypted = {accept_unencrypted}"),
                format!("encrypt_marked_shares_only = {marked_shares_only}"),
            ],
        });

        let item = self.item("audit log of the cluster".to_owned(), "cluster", 0);
        let Some(kinds) = self.check(&item, "audit", section.audit()) else { return };
        if kinds != 0 || cluster.audit != 0 {
            self.add_step(PlanStep {
                item,
                kind: self.compare((cluster.audit != 0).then_some(cluster.audit), |current| {
                    current == kinds
                }),
                commands: vec![ClusterCommand::SetAudit { share: None, kinds }],
                details: vec![format!(
                    "audit: {:?} -> {:?}",
                    names_from_mask(cluster.audit),
                    names_from_mask(kinds)
                )],
            });
        }
    }

    pub(super) fn plan_domain(&mut self) {
        let Some(section) = &self.file.domain else { return };
        let item = self.item(format!("membership in {}", section.realm), "domain", 0);
        let existing = self.before.domain();
        let Some(settings) = self.check(&item, "", section.settings(existing)) else { return };
        self.add_step(PlanStep {
            item,
            kind: self.compare(existing, |existing| *existing == settings),
            details: differences(
                existing.map(DomainSection::from_settings).as_ref(),
                &DomainSection::from_settings(&settings),
            ),
            commands: vec![ClusterCommand::SetDomain { settings: Some(settings) }],
        });
    }

    pub(super) fn plan_addresses(&mut self) {
        for (index, section) in self.file.addresses.iter().enumerate() {
            let address = section.address;
            let volume = section.volume.map(VolumeId);
            self.add_step(PlanStep {
                item: self.item(format!("address {address}"), "address", index),
                kind: self.compare(self.before.addresses().get(address), |it| it.volume == volume),
                commands: vec![ClusterCommand::AddAddress { address, volume }],
                details: Vec::new(),
            });
        }
    }
}

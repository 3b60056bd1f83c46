//! The state of the conversion of one section, to which each subject adds its steps.

use super::accounts::SambaAccounts;
use super::parameters::{ParameterStatus, key_of};
use super::smb_conf::{ConfSection, SambaConfig, split_list};

/// The result for one section.
#[derive(Default)]
pub struct ConvertedShare {
    /// The keys of the `[[share]]`, in order.
    pub keys: Vec<(&'static str, toml::Value)>,
    /// Why every user is denied.
    pub closed_because: Vec<String>,
    /// Parameters that were not taken over in full, by their indexes.
    pub findings: Vec<(usize, ParameterStatus)>,
}

pub struct ShareConverter<'a> {
    pub(super) config: &'a SambaConfig,
    pub(super) section: &'a ConfSection,
    /// None with `--without-users`.
    pub(super) accounts: Option<&'a SambaAccounts>,
    pub(super) denied: Vec<String>,
    pub(super) result: ConvertedShare,
}

impl<'a> ShareConverter<'a> {
    /// Empty if the parameter is not set.
    pub(super) fn value(&self, parameter: &str) -> &'a str {
        self.config.value(self.section, parameter).unwrap_or_default()
    }

    pub(super) fn set(&mut self, key: &'static str, value: impl Into<toml::Value>) {
        self.result.keys.push((key, value.into()));
    }

    pub(super) fn set_list(&mut self, key: &'static str, items: Vec<String>) {
        if !items.is_empty() {
            self.set(key, items);
        }
    }

    pub(super) fn report(&mut self, parameter: &str, status: ParameterStatus) {
        self.report_in(self.section, parameter, status);
    }

    pub(super) fn report_in(
        &mut self,
        section: &ConfSection,
        parameter: &str,
        status: ParameterStatus,
    ) {
        self.result
            .findings
            .extend(section.effective.get(&key_of(parameter)).map(|index| (*index, status)));
    }

    /// Denies every user, for a reason that belongs to no single parameter.
    pub(super) fn close(&mut self, reason: String) {
        self.result.closed_because.push(reason);
    }

    pub(super) fn winbind_separator(&self) -> char {
        self.value("winbind separator").chars().next().unwrap_or('\\')
    }

    pub(super) fn uses_acl_xattr(&self) -> bool {
        split_list(self.value("vfs objects")).iter().any(|module| module == "acl_xattr")
    }

    pub(super) fn is_homes(&self) -> bool {
        self.section.name.eq_ignore_ascii_case("homes")
    }
}

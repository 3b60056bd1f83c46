//! Privileges of an account ([MS-LSAD] 3.1.1.2.1). The bits are Holdfast's own, and are stored in the log.

use super::wire_flags;

wire_flags! {
    /// What an account may do regardless of access control lists.
    Privileges: u32 {
        /// SeBackupPrivilege.
        BACKUP = 1;
        /// SeRestorePrivilege.
        RESTORE = 2;
        /// SeSecurityPrivilege.
        SECURITY = 4;
        /// SeManageVolumePrivilege.
        MANAGE_VOLUME = 8;
        /// Membership in Backup Operators, S-1-5-32-551.
        BACKUP_OPERATOR = 16;
    }
}

impl Privileges {
    /// The names that administrators use.
    pub const NAMES: [(&str, Privileges); 5] = [
        ("backup", Privileges::BACKUP),
        ("restore", Privileges::RESTORE),
        ("security", Privileges::SECURITY),
        ("manage-volume", Privileges::MANAGE_VOLUME),
        ("backup-operator", Privileges::BACKUP_OPERATOR),
    ];

    pub fn from_name(name: &str) -> Option<Privileges> {
        Privileges::NAMES.iter().find(|(known, _)| *known == name).map(|(_, bit)| *bit)
    }

    pub fn names(self) -> Vec<String> {
        let held = Privileges::NAMES.iter().filter(|(_, bit)| self.contains(*bit));
        held.map(|(name, _)| (*name).to_owned()).collect()
    }
}

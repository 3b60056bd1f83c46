//! The section `[fence.cephfs]`: how a node reaches Ceph to evict the clients of other nodes.

use std::path::PathBuf;
use std::time::Duration;

use crate::config::problem::{InvalidSetting, invalid_setting};
use crate::config::quoted;
use crate::config::reader::{ConfigSection, ConfigValue};

const USER_DEFAULT: &str = "holdfast-fence";
const CONFIG_DEFAULT: &str = "/etc/ceph/ceph.conf";
/// The longest name of a file system or a user, in bytes.
const NAME_MAX: usize = 128;

/// Settings of the built-in fence for CephFS.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CephFsFenceSettings {
    /// The name that `ceph fs ls` shows.
    pub file_system: String,
    /// The Ceph user, without `client.`.
    pub user: String,
    /// Path of `ceph.conf`.
    pub config: PathBuf,
    pub keyring: PathBuf,
    /// After this time an attempt is given up, and has proved nothing.
    pub timeout: Duration,
}

impl CephFsFenceSettings {
    pub(super) fn read(
        section: &ConfigSection<'_>,
        timeout: Duration,
    ) -> Option<CephFsFenceSettings> {
        let file_system = section.required("file_system", name);
        let user = section.optional("user", name).unwrap_or_else(|| USER_DEFAULT.to_owned());
        let user = user.strip_prefix("client.").unwrap_or(&user).to_owned();
        let config =
            section.optional("config", absolute_path).unwrap_or_else(|| CONFIG_DEFAULT.into());
        let keyring = section.optional("keyring", absolute_path);
        let keyring =
            keyring.unwrap_or_else(|| format!("/etc/ceph/ceph.client.{user}.keyring").into());
        section.reject_unknown_keys();
        Some(CephFsFenceSettings { file_system: file_system?, user, config, keyring, timeout })
    }

    /// The subsection below `table`.
    pub(super) fn to_toml(&self, table: &str) -> String {
        format!(
            "[{table}.cephfs]\nfile_system = {}\nuser = {}\nconfig = {}\nkeyring = {}\n",
            quoted(&self.file_system),
            quoted(&self.user),
            quoted(&self.config.to_string_lossy()),
            quoted(&self.keyring.to_string_lossy()),
        )
    }
}

fn name(value: &ConfigValue<'_>) -> Result<String, InvalidSetting> {
    let text = value.text()?;
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.');
    match text.len() <= NAME_MAX && text.chars().all(is_allowed) {
        true => Ok(text),
        false => Err(invalid_setting!(
            "a name in Ceph has at most {NAME_MAX} letters, digits, and the signs - _ ."
        )),
    }
}

fn absolute_path(value: &ConfigValue<'_>) -> Result<PathBuf, InvalidSetting> {
    // The value is not repeated: it may be a key that was meant for a keyring.
    let path = Some(PathBuf::from(value.text()?)).filter(|path| path.is_absolute());
    path.ok_or_else(|| {
        invalid_setting!("this is not the absolute path of a file, such as those in /etc/ceph")
    })
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use holdfast_proto::types::VolumeId;

    use crate::config::NodeConfig;
    use crate::config::tests::{VALID_CONFIG, problems};

    fn parse(sections: &str) -> NodeConfig {
        NodeConfig::parse(Path::new("/etc/n.toml"), &format!("{VALID_CONFIG}{sections}")).unwrap()
    }

    #[test]
    fn two_lines_configure_the_cephfs_fence() {
        for table in ["fence", "volume.fence"] {
            let config = parse(&format!("[{table}.cephfs]\nfile_system = \"files\"\n"));
            let fence = config.fence.cephfs(VolumeId(1)).unwrap();
            assert_eq!(fence.keyring, Path::new("/etc/ceph/ceph.client.holdfast-fence.keyring"));
            assert!(
                config.fence.requires_command_proof(VolumeId(1)),
                "a mount outlives the process"
            );
            assert_eq!(
                NodeConfig::parse(Path::new("/etc/n.toml"), &config.to_toml()).unwrap(),
                config
            );
        }
    }

    #[test]
    fn the_settings_of_the_cycle_are_read_and_written_back() {
        let config = parse(
            "[fence]\ncommand = [\"/bin/true\"]\nunfence_command = [\"/bin/sh\"]\nmax_rejoin_delay_seconds = 7\n",
        );
        assert_eq!(
            config.fence.unfence_command(VolumeId(1)).unwrap().program,
            Path::new("/bin/sh")
        );
        assert_eq!(config.fence.max_rejoin_delay().as_secs(), 7);
        assert_eq!(NodeConfig::parse(Path::new("/etc/n.toml"), &config.to_toml()).unwrap(), config);
    }

    #[test]
    fn wrong_cephfs_settings_are_reported_with_a_remedy() {
        let cephfs = "[fence.cephfs]\nfile_system = \"files\"\n";
        for (sections, expected) in [
            ("[fence.cephfs]\n".to_owned(), "fence.cephfs.file_system: this setting is required"),
            (format!("{cephfs}user = \"a/../b\"\n"), "fence.cephfs.user: a name in Ceph"),
            (format!("{cephfs}keyring = \"AQSECRET==\"\n"), "not the absolute path"),
            (format!("[fence]\nuse = \"process\"\n{cephfs}"), "fence.use: "),
            (format!("[fence]\ncommand = [\"/bin/true\"]\n{cephfs}"), "keep one fence method"),
            (
                format!("[fence]\nunfence_command = [\"/bin/true\"]\n{cephfs}"),
                "fence.unfence_command: ",
            ),
        ] {
            let found = problems(&format!("{VALID_CONFIG}{sections}")).join("\n");
            assert!(found.contains(expected) && !found.contains("SECRET"), "{sections}: {found}");
        }
    }
}

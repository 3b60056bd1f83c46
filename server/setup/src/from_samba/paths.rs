//! Converts `path`, which can name a directory for each user, to a volume and a path in it.

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt;
use std::path::{Component, Path, PathBuf};

use anyhow::{Context, ensure};
use holdfast_proto::types::VolumeId;

use super::converter::ShareConverter;

/// Where winbind puts the home directories of a domain's users, unless `template homedir` is set.
const DEFAULT_HOME_TEMPLATE: &str = "/home/%D/%U";

/// The directory of a share on Samba's host.
pub enum ShareDirectory {
    Common(PathBuf),
    /// Each user has a subdirectory of it.
    ParentOfHomes(PathBuf),
}

impl ShareConverter<'_> {
    /// Fails with the reason if no share can have this path.
    pub(super) fn convert_path(
        &mut self,
        volumes: &BTreeMap<VolumeId, PathBuf>,
    ) -> anyhow::Result<ShareDirectory> {
        let pattern = self.path_pattern();
        let homes = self.parent_of_homes(&pattern);
        let directory = homes.as_ref().unwrap_or(&pattern);
        ensure!(
            !directory.to_string_lossy().contains('%'),
            "a path can have a variable only at its end, and only the user's name"
        );
        ensure!(directory.is_absolute(), "it has no absolute path");
        let directory = without_links(directory);
        let in_volume = volumes
            .iter()
            .filter_map(|(id, root)| Some((id, directory.strip_prefix(without_links(root)).ok()?)));
        let in_volume = in_volume
            .filter(|(_, path)| !path.components().any(|part| part == Component::ParentDir));
        let (volume, path) = in_volume
            .min_by_key(|(_, path)| path.as_os_str().len())
            .with_context(|| format!("{directory:?} is in no volume: add one, or pass --volume"))?;
        self.set("volume", i64::try_from(volume.0)?);
        self.set("path", &*path.to_string_lossy());
        if homes.is_some() {
            self.set("home_directories", true);
            self.convert_home_names(&pattern);
        }
        if homes.is_some() || self.is_homes() {
            self.set("by_user_name", self.is_homes());
        }
        let mut above_root = directory.ancestors().skip(usize::from(homes.is_none()));
        if let Some(private) = above_root
            .find(|path| path.metadata().is_ok_and(|metadata| metadata.mode() & 0o011 != 0o011))
        {
            self.close(format!(
                "the mode of {private:?} keeps some users out, but directories above a share do not count here; \
                 name those who may use the share in full and read"
            ));
        }
        Ok(match homes {
            Some(_) => ShareDirectory::ParentOfHomes(directory),
            None => ShareDirectory::Common(directory),
        })
    }

    /// The path, in which only variables for the user and the user's domain are left.
    fn path_pattern(&mut self) -> PathBuf {
        let share_name = if self.is_homes() { "%U" } else { &self.section.name };
        let path = PathBuf::from(self.value("path").replace("%S", share_name));
        let is_unix_home = path == Path::new("%H") || path == Path::new("") && self.is_homes();
        if !is_unix_home {
            if self.config.is_domain_member() && self.value("path").contains("%D") {
                // For local users, %D is the server's name.
                self.deny_users_with_home_outside(None);
            }
            return path;
        }
        let pattern = if self.config.is_domain_member() {
            let template = self.config.value(self.section, "template homedir");
            PathBuf::from(template.unwrap_or(DEFAULT_HOME_TEMPLATE))
        } else {
            self.parent_of_most_unix_homes().join("%U")
        };
        self.deny_users_with_home_outside(self.parent_of_homes(&pattern).as_deref());
        pattern
    }

    /// `None` if the last component is not the user's name.
    fn parent_of_homes(&self, pattern: &Path) -> Option<PathBuf> {
        let is_member = self.config.is_domain_member();
        let is_for_each_user = pattern.ends_with("%U")
            || pattern.ends_with("%u")
            || is_member && pattern.ends_with("%U@%D");
        let parent = pattern.parent().filter(|_| is_for_each_user)?.to_string_lossy();
        let domain = if is_member { self.config.workgroup() } else { "%D".to_owned() };
        Some(parent.replace("%D", &domain).into())
    }

    /// Without a setting, the directory of `EXAMPLE\jane` is `jane@example`.
    fn convert_home_names(&mut self, pattern: &Path) {
        if !self.config.is_domain_member() || pattern.ends_with("%U@%D") {
            return;
        }
        let domain = self.config.workgroup();
        if pattern.ends_with("%u") && self.value("winbind use default domain") != "yes" {
            let separator = self.winbind_separator();
            self.close(format!(
                "users would get new, empty home directories; rename each from {domain}{separator}NAME to NAME"
            ));
        }
        self.set("home_domain", domain);
    }

    fn parent_of_most_unix_homes(&self) -> PathBuf {
        let users = self.accounts.into_iter().flat_map(|accounts| accounts.users.values());
        let mut counts: BTreeMap<&Path, usize> = BTreeMap::new();
        for parent in users
            .filter(|user| user.home.ends_with(&user.name))
            .filter_map(|user| user.home.parent())
        {
            *counts.entry(parent).or_default() += 1;
        }
        let most = counts.into_iter().max_by_key(|(_, count)| *count);
        most.map_or(Path::new("/home"), |(parent, _)| parent).to_owned()
    }

    /// Users whose home is elsewhere would get a directory that is not theirs.
    fn deny_users_with_home_outside(&mut self, parent: Option<&Path>) {
        let users = self.accounts.into_iter().flat_map(|accounts| accounts.users.values());
        let elsewhere =
            users.filter(|user| parent.is_none_or(|parent| user.home != parent.join(&user.name)));
        self.denied.extend(elsewhere.map(|user| user.name.clone()));
    }
}

/// A directory that does not exist on this host stays as it is.
fn without_links(path: &Path) -> PathBuf {
    path.canonicalize().unwrap_or_else(|_| path.to_owned())
}

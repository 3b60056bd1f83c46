//! The job of `holdfast share convert`.

use anyhow::bail;
use holdfast_admin::pb;
use holdfast_host::config::NodeConfig;
use holdfast_system::input::printable;
use holdfast_terminal::plural::pluralize;
use holdfast_terminal::{CommandResult, block_on};

use super::change::Change;
use super::shares::{find_share_on, path_on_volume};
use crate::local_node::connect;
use crate::quota::share_limits::limit_of;
use crate::restore::{Conversion, DAYS_KEPT, LockedVolume};
use crate::tree::walk::{is_within, shown};
use crate::volume_job::ServedVolume;

pub struct ConvertShare<'r> {
    pub config: &'r NodeConfig,
    pub name: &'r str,
}

impl Change for ConvertShare<'_> {
    fn preview(&self, volume: &ServedVolume) -> anyhow::Result<pb::JobPreview> {
        let conversions = self.conversions(volume)?;
        let first = match conversions.as_slice() {
            [] => {
                return Ok(pb::JobPreview {
                    consequences: vec![self.nothing_to_do()],
                    ..Default::default()
                });
            }
            [only] => {
                only.check(self.config, volume)?;
                format!("This replaces {} by a subvolume with the same files.", only.subject())
            }
            homes => format!(
                "This replaces {} home directories by subvolumes with the same files.",
                homes.len()
            ),
        };
        let mut consequences = vec![
            first,
            "All files get new ids, so programs that go by these, such as some for backups, take them for new files.".to_owned(),
            "Files can no longer be renamed or linked across the border of such a directory.".to_owned(),
        ];
        consequences.extend(self.limited_outer_shares(volume.id)?.iter().map(|outer| {
            format!(
                "The size limit of the share {} will no longer cover these files.",
                shown(outer)
            )
        }));
        Ok(pb::JobPreview { consequences, needs_confirmation: true, has_gaps: false })
    }

    /// One user's open files do not keep the home directories of others from being converted.
    fn carry_out(&self, volume: &LockedVolume) -> CommandResult {
        // An interrupted conversion is finished or removed before the directories are judged.
        volume.tidy()?;
        let conversions = self.conversions(&volume.volume)?;
        if conversions.is_empty() {
            println!("{}", self.nothing_to_do());
            return Ok(());
        }
        let mut failures = Vec::new();
        for conversion in &conversions {
            match conversion.carry_out(volume) {
                Ok(count) => {
                    println!("Converted {}: {}.", conversion.subject(), pluralize(count, "file"))
                }
                Err(error) => failures.push(format!("{}: {error}", conversion.subject())),
            }
        }
        if failures.len() < conversions.len() {
            println!(
                "The file ids have changed. The former files are kept for {DAYS_KEPT} days: see `holdfast replaced list`."
            );
        }
        if !failures.is_empty() {
            bail!("{}\nRepeat the command when that is mended.", failures.join("\n"));
        }
        Ok(())
    }

    fn has_happened(&self, volume: &LockedVolume) -> anyhow::Result<bool> {
        volume.tidy()?;
        Ok(self.conversions(&volume.volume)?.is_empty())
    }
}

impl ConvertShare<'_> {
    fn share(&self, volume: u64) -> anyhow::Result<pb::Share> {
        block_on(async { find_share_on(&mut connect(self.config).await?, self.name, volume).await })
    }

    fn conversions(&self, volume: &ServedVolume) -> anyhow::Result<Vec<Conversion>> {
        Conversion::all_of(self.config, volume, &self.share(volume.id)?)
    }

    /// The names of the shares with a size limit that this one lies within.
    fn limited_outer_shares(&self, volume: u64) -> anyhow::Result<Vec<String>> {
        let path = path_on_volume(&self.share(volume)?, "");
        let mut shares = block_on(async { Ok(connect(self.config).await?.shares().await?) })?;
        shares.retain(|outer| {
            let outer_path = path_on_volume(outer, "");
            outer.volume == volume
                && limit_of(outer).is_some()
                && outer_path != path
                && is_within(&path, &outer_path)
        });
        Ok(shares.into_iter().map(|outer| outer.name).collect())
    }

    fn nothing_to_do(&self) -> String {
        format!("Share \"{}\" needs no conversion.", printable(self.name))
    }
}

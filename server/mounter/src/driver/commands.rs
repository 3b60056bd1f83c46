//! Any other device, through the administrator's programs.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use holdfast_device::{DetachMode, DeviceCommands, DeviceError, VolumeGrant};

use super::{AttachContext, Claim, Driver, Hold, Observation, Survey};
use crate::host::{Host, Program, retry_briefly};
use crate::{FenceTest, MovingVolume};

/// For `fence`, `attach`, `mount` and `detach`. A cloud can take a minute to move a disk.
const TIME_LIMIT: Duration = Duration::from_secs(300);

pub struct CommandDriver {
    host: &'static dyn Host,
    volume: u64,
    mount_point: PathBuf,
    commands: DeviceCommands,
    /// The last attach command has failed, so there may be nothing to detach.
    has_attach_failed: AtomicBool,
}

impl CommandDriver {
    pub fn new(
        host: &'static dyn Host,
        volume: &MovingVolume,
        commands: &DeviceCommands,
    ) -> CommandDriver {
        let mount_point = volume.mount_point.clone();
        CommandDriver {
            host,
            volume: volume.id,
            mount_point,
            commands: commands.clone(),
            has_attach_failed: AtomicBool::new(false),
        }
    }

    fn program(&self, words: &[String], epoch: Option<u64>) -> Result<Program, DeviceError> {
        Ok(Program::new(self.trusted_program(words)?, &words[1..])
            .env("HOLDFAST_VOLUME", self.volume.to_string())
            .env("HOLDFAST_EPOCH", epoch.unwrap_or(0).to_string())
            .env("HOLDFAST_MOUNT_POINT", &self.mount_point))
    }

    fn trusted_program<'w>(&self, words: &'w [String]) -> Result<&'w Path, DeviceError> {
        let empty = || DeviceError("A command of the device is empty. Name a program.".to_owned());
        let path = Path::new(words.first().ok_or_else(empty)?);
        self.host.check_trusted(path)?;
        Ok(path)
    }

    fn untrusted_programs(&self) -> Vec<String> {
        let DeviceCommands { fence, attach, mount, detach, check, .. } = &self.commands;
        let all = [fence, attach, detach].into_iter().chain(mount).chain(check);
        let mut problems: Vec<String> =
            all.filter_map(|words| Some(self.trusted_program(words).err()?.0)).collect();
        problems.dedup();
        problems
    }

    fn run_check(&self, check: &[String], epoch: Option<u64>) -> Result<(), DeviceError> {
        let outcome = self.host.run(self.program(check, epoch)?);
        outcome.map_err(|error| {
            DeviceError(format!(
                "{error} This host cannot attach the volume until that check succeeds."
            ))
        })
    }

    /// No file system of this host has the device. If anything is left of it, the next owner's fence makes that harmless.
    fn may_have_nothing_to_detach(&self) -> Result<bool, DeviceError> {
        if self.commands.path.is_some() {
            return Ok(self.is_device_missing() || self.has_attach_failed.load(Ordering::Relaxed));
        }
        Ok(self.host.mount_table()?.top_at(&self.host.resolve(&self.mount_point)).is_none())
    }

    fn is_device_missing(&self) -> bool {
        self.commands.path.as_deref().is_some_and(|path| self.host.device_number(path).is_none())
    }
}

impl Driver for CommandDriver {
    /// A fence by another host shows only when the file system fails.
    fn observe(&self, _: Option<Claim>) -> Result<Observation, DeviceError> {
        let device = self.commands.path.clone();
        Ok(Observation {
            device,
            hold: Hold::known(!self.is_device_missing()),
            ..Observation::default()
        })
    }

    fn review(&self, epoch: Option<u64>) -> Vec<String> {
        let mut problems = self.untrusted_programs();
        // `check` says whether this host could attach, which has no meaning while it is attached.
        if let Some(check) = &self.commands.check
            && problems.is_empty()
            && epoch.is_none()
            && let Err(error) = self.run_check(check, None)
        {
            problems.push(error.0);
        }
        problems
    }

    /// Runs no command, because the configuration that is checked need not be root's.
    fn survey(&self) -> Survey {
        let device = self.commands.path.clone();
        let is_readable = self.host.is_root() && !self.is_device_missing();
        Survey { problems: self.untrusted_programs(), device, is_readable, risks: Vec::new() }
    }

    fn acquire(&self, grant: VolumeGrant, context: &dyn AttachContext) -> Result<(), DeviceError> {
        let run = |words| {
            self.host.run(self.program(words, Some(grant.epoch))?.time_limit(Some(TIME_LIMIT)))
        };
        context.confirm_ownership()?;
        run(&self.commands.fence)?;
        if self.commands.does_attach_mount() {
            // The fence may have taken minutes, and this is the last chance to ask before the mount.
            context.confirm_ownership()?;
        }
        context.record_start()?;
        let attached = run(&self.commands.attach);
        self.has_attach_failed.store(attached.is_err(), Ordering::Relaxed);
        attached?;
        // A newer owner may have run its fence before this host was attached, and so have missed it. One that is granted
        // after this confirmation will find it.
        context.confirm_ownership()?;
        if let Some(mount) = &self.commands.mount {
            run(mount)?;
        }
        let Some(path) = &self.commands.path else { return Ok(()) };
        retry_briefly(self.host, || self.host.device_number(path).ok_or(())).map(drop).map_err(|()| {
            DeviceError(format!(
                "The attach command succeeded, but {} is not a block device. Correct the path, or make the command \
                 wait for the device.",
                path.display()
            ))
        })
    }

    fn release(&self, epoch: Option<u64>, mode: DetachMode) -> Result<(), DeviceError> {
        let mode = match mode {
            DetachMode::Orderly => "orderly",
            DetachMode::Abandon => "abandon",
        };
        let detach = self.program(&self.commands.detach, epoch)?.env("HOLDFAST_DETACH", mode);
        match self.host.run(detach.time_limit(Some(TIME_LIMIT))) {
            // Most tools fail if there is nothing to detach, and would do so for ever.
            Err(error) if self.may_have_nothing_to_detach()? => {
                tracing::warn!(volume = self.volume, %error, "the detach command failed, but nothing is mounted");
                Ok(())
            }
            outcome => outcome,
        }
    }

    fn test_fence(&self, claim: Option<Claim>) -> Result<FenceTest, DeviceError> {
        if let Some(problem) = self.untrusted_programs().into_iter().next() {
            return Err(DeviceError(problem));
        }
        let Some(check) = &self.commands.check else {
            let reason = "The fence command cannot be tried without harm, and the device has no check command.";
            return Ok(FenceTest::NotTestable(reason.to_owned()));
        };
        if claim.is_some() {
            let reason = "This host has the volume. The check command runs on the standby hosts.";
            return Ok(FenceTest::NotTestable(reason.to_owned()));
        }
        self.run_check(check, None)?;
        let result = "The check command succeeds. The fence command itself was not run.";
        Ok(FenceTest::Proven(result.to_owned()))
    }
}

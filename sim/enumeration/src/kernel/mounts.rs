//! The volume's file system on one host. Every write is synchronous, so there is no cache to lose.

use holdfast_device::DeviceError;

use super::content::{Content, Write};
use super::{IoError, MountId, read_blocks, write_block};
use crate::world::{self, World};

/// How many writes the replay of the journal takes. A slow disk thus makes a mount take seconds.
const REPLAY_WRITES: usize = 8;

/// A file system that has the block device.
#[derive(Debug)]
pub struct FileSystem {
    pub id: MountId,
    /// False during the mount call, and after a lazy unmount.
    pub is_in_mount_table: bool,
    pub is_shut_down: bool,
    /// Every call waits.
    pub is_hanging: bool,
    /// Open files and calls in progress.
    pub references: u32,
}

/// Keeps a file system from being unmounted.
pub struct Reference {
    host: usize,
    pub mount: MountId,
}

impl World {
    fn file_system(&mut self, host: usize, mount: MountId) -> Option<&mut FileSystem> {
        self.hosts[host].file_system.as_mut().filter(|file_system| file_system.id == mount)
    }

    pub fn is_mount_alive(&mut self, host: usize, mount: MountId) -> bool {
        self.file_system(host, mount).is_some_and(|file_system| !file_system.is_shut_down)
    }

    pub fn shut_file_system_down(&mut self, host: usize) {
        if let Some(file_system) = &mut self.hosts[host].file_system
            && !std::mem::replace(&mut file_system.is_shut_down, true)
        {
            self.step(host, format_args!("the file system shuts down"));
        }
    }

    /// The file system lives on while it has references.
    pub fn remove_from_mount_table(&mut self, host: usize) {
        let slot = &mut self.hosts[host].file_system;
        slot.iter_mut().for_each(|file_system| file_system.is_in_mount_table = false);
        slot.take_if(|file_system| file_system.references == 0);
        self.step(host, format_args!("unmount"));
    }
}

impl Reference {
    /// Returns `None` if nothing is mounted.
    pub fn open(host: usize) -> Option<Reference> {
        let mount = world::with(|world| {
            let file_system = world.hosts[host].file_system.as_ref()?;
            file_system.is_in_mount_table.then_some(file_system.id)
        })?;
        Some(Reference::new(host, mount))
    }

    fn new(host: usize, mount: MountId) -> Reference {
        world::with(|world| {
            world.file_system(host, mount).into_iter().for_each(|it| it.references += 1);
        });
        Reference { host, mount }
    }

    /// Fails if the file system has shut down. Needs no I/O.
    pub async fn stat(&self) -> Result<(), IoError> {
        let Reference { host, mount } = *self;
        world::until(|world| {
            world.file_system(host, mount).is_none_or(|it| !it.is_hanging || it.is_shut_down)
        })
        .await;
        world::with(|world| world.is_mount_alive(host, mount)).then_some(()).ok_or(IoError)
    }

    pub async fn read(&self) -> Result<Content, IoError> {
        self.stat().await?;
        read_blocks(self.host).await
    }

    /// A write that fails shuts the file system down.
    pub async fn write(&self, write: Write) -> Result<(), IoError> {
        self.stat().await?;
        if write_block(self.host, self.mount, write).await.is_err() {
            world::with(|world| world.shut_file_system_down(self.host));
        }
        self.stat().await
    }
}

impl Clone for Reference {
    fn clone(&self) -> Reference {
        Reference::new(self.host, self.mount)
    }
}

impl Drop for Reference {
    fn drop(&mut self) {
        world::with(|world| {
            let Some(file_system) = world.file_system(self.host, self.mount) else { return };
            file_system.references -= 1;
            if file_system.references == 0 && !file_system.is_in_mount_table {
                world.hosts[self.host].file_system = None;
            }
        });
    }
}

/// Fails if another file system has the device, or if the journal cannot be replayed.
pub async fn mount(host: usize) -> Result<(), IoError> {
    let id = world::with(|world| {
        let id = MountId(world.new_number() as u32);
        let slot = &mut world.hosts[host].file_system;
        slot.is_none().then(|| {
            *slot = Some(FileSystem {
                id,
                is_in_mount_table: false,
                is_shut_down: false,
                is_hanging: false,
                references: 0,
            });
            id
        })
    });
    let reference = Reference::new(host, id.ok_or(IoError)?);
    for _ in 0..REPLAY_WRITES {
        reference.write(Write::Journal).await?;
    }
    world::with(|world| {
        world.file_system(host, reference.mount).ok_or(IoError)?.is_in_mount_table = true;
        world.step(host, format_args!("mount"));
        Ok(())
    })
}

/// Leaves the mount table at once, and then waits for the last write of the journal.
pub async fn unmount(host: usize) -> Result<(), DeviceError> {
    let refusal = |reason: &str| DeviceError(format!("Cannot unmount: {reason}."));
    let root = Reference::open(host).ok_or_else(|| refusal("nothing is mounted"))?;
    world::with(|world| {
        if world.file_system(host, root.mount).is_some_and(|it| it.references > 1) {
            return Err(refusal("the mount is in use"));
        }
        world.remove_from_mount_table(host);
        Ok(())
    })?;
    // The system call does not report a write that fails.
    root.write(Write::Journal).await.or(Ok(()))
}

//! The addresses of this host, and the speed of their interfaces.

use std::path::Path;
use std::{fs, io};

use super::netlink::{Assigned, Netlink};
use crate::addresses::{Interface, Interfaces};

/// Folder in which Linux describes its interfaces.
const FOLDER: &str = "/sys/class/net";

/// All interfaces of this host.
#[derive(Clone, Copy, Debug, Default)]
pub struct HostInterfaces;

impl Interfaces for HostInterfaces {
    fn all(&self) -> io::Result<Vec<Interface>> {
        let found = Netlink::open()?.all_addresses()?;
        let interfaces = found.into_iter().map(|Assigned { index, address, .. }| {
            let folder = folder_of(index);
            let told = |name: &str| {
                let text = fs::read_to_string(folder.as_ref()?.join(name)).ok()?;
                // Virtual interfaces report -1, or nothing.
                text.trim().parse::<u64>().ok()
            };
            let megabits = told("speed").filter(|speed| *speed > 0);
            Interface {
                index,
                address,
                bits_per_second: megabits
                    .map_or(Interface::UNKNOWN.bits_per_second, |speed| speed * 1_000_000),
                parallel: folder.as_ref().is_some_and(|folder| receive_queues(folder) > 1),
            }
        });
        Ok(interfaces.collect())
    }
}

fn folder_of(index: u32) -> Option<std::path::PathBuf> {
    let entries = fs::read_dir(FOLDER).ok()?;
    entries.flatten().map(|entry| entry.path()).find(|folder| {
        fs::read_to_string(folder.join("ifindex"))
            .is_ok_and(|text| text.trim() == index.to_string())
    })
}

fn receive_queues(folder: &Path) -> usize {
    let Ok(queues) = fs::read_dir(folder.join("queues")) else { return 0 };
    queues.flatten().filter(|queue| queue.file_name().to_string_lossy().starts_with("rx-")).count()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn host_interfaces_include_loopback() {
        let all = HostInterfaces.all().unwrap();
        let loopback = all.iter().find(|interface| interface.address.is_loopback()).unwrap();
        assert!(loopback.index > 0 && loopback.bits_per_second > 0);
    }
}

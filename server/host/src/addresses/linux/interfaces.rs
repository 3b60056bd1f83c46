//! The addresses of this host, and the speed of their interfaces.

use std::path::Path;
use std::{fs, io};

use super::netlink::{AssignedAddress, NetlinkSocket};
use crate::addresses::{InterfaceAddress, InterfaceSource};

/// Directory in which Linux describes its interfaces.
const SYSFS_NET: &str = "/sys/class/net";

/// All interfaces of this host.
#[derive(Clone, Copy, Debug, Default)]
pub struct HostInterfaces;

impl InterfaceSource for HostInterfaces {
    fn all(&self) -> io::Result<Vec<InterfaceAddress>> {
        let found = NetlinkSocket::open()?.all_addresses()?;
        let interfaces = found.into_iter().map(|AssignedAddress { index, address, .. }| {
            let directory = sysfs_directory(index);
            let read_number = |name: &str| {
                let text = fs::read_to_string(directory.as_ref()?.join(name)).ok()?;
                // Virtual interfaces report -1, or nothing.
                text.trim().parse::<u64>().ok()
            };
            let megabits = read_number("speed").filter(|speed| *speed > 0);
            InterfaceAddress {
                index,
                address,
                bits_per_second: megabits
                    .map_or(InterfaceAddress::UNKNOWN.bits_per_second, |speed| speed * 1_000_000),
                is_rss_capable: directory
                    .as_ref()
                    .is_some_and(|directory| receive_queues(directory) > 1),
            }
        });
        Ok(interfaces.collect())
    }
}

fn sysfs_directory(index: u32) -> Option<std::path::PathBuf> {
    let entries = fs::read_dir(SYSFS_NET).ok()?;
    entries.flatten().map(|entry| entry.path()).find(|directory| {
        fs::read_to_string(directory.join("ifindex"))
            .is_ok_and(|text| text.trim() == index.to_string())
    })
}

fn receive_queues(directory: &Path) -> usize {
    let Ok(queues) = fs::read_dir(directory.join("queues")) else { return 0 };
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

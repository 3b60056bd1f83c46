//! The files of a server that the helper reads and writes.

use std::path::{Path, PathBuf};

use holdfast_device::DeviceError;
use holdfast_mounter::host::Files;

use super::{MOUNT_POINT, ModelHost, with_server};

const PROC_FILE: &str = "/proc/drbd";
const SYSTEM_FILES: [(&str, &str); 4] = [
    (PROC_FILE, "version: 8.4.11 (api:1/proto:86-101)\n"),
    ("/sys/module/drbd/parameters/usermode_helper", "/sbin/drbdadm\n"),
    ("/usr/bin/holdfast", ""),
    ("/sys/dev/block/0:1/device/scsi_disk", ""),
];

impl Files for ModelHost {
    fn read_file(&self, path: &Path) -> Result<Option<String>, DeviceError> {
        let Some((name, content)) = SYSTEM_FILES.iter().find(|(name, _)| path.as_os_str() == *name)
        else {
            return Ok(with_server(|server| server.run_files.get(path).cloned()));
        };
        let mut text = (*content).to_owned();
        if *name == PROC_FILE {
            text.extend(with_server(|server| {
                server.drbd.as_ref().map(|resource| resource.proc_line())
            }));
        }
        Ok(Some(text))
    }

    fn replace_file(&self, path: &Path, text: &str) -> Result<(), DeviceError> {
        with_server(|server| server.run_files.insert(path.to_owned(), text.to_owned()));
        Ok(())
    }

    fn remove_file(&self, path: &Path) -> Result<(), DeviceError> {
        with_server(|server| server.run_files.remove(path));
        Ok(())
    }

    fn exists(&self, path: &Path) -> bool {
        self.read_file(path).is_ok_and(|text| text.is_some())
    }

    fn is_directory(&self, path: &Path) -> bool {
        path.as_os_str() == MOUNT_POINT
    }

    fn resolve(&self, path: &Path) -> PathBuf {
        path.to_owned()
    }
}

//! The files of a server that the helper reads and writes.

pub mod drbd_metadata {
    use std::path::Path;

    use holdfast_device::DeviceError;

    use crate::host::with_server;

    pub fn exists(_disk: &Path, _index: &str) -> Result<bool, DeviceError> {
        Ok(with_server(|server| server.disk.metadata.is_some()))
    }
}

pub mod json_file {
    use std::path::Path;

    use holdfast_device::DeviceError;
    use serde::Serialize;
    use serde::de::DeserializeOwned;

    use crate::host::with_server;

    pub fn read<T: DeserializeOwned>(path: &Path) -> Result<Option<T>, DeviceError> {
        let text = with_server(|server| server.run_files.get(path).cloned());
        Ok(text.map(|text| serde_json::from_str(&text).expect("the helper has written it")))
    }

    pub fn write(path: &Path, value: &impl Serialize) -> Result<(), DeviceError> {
        let text = serde_json::to_string(value).expect("a record can be encoded");
        with_server(|server| server.run_files.insert(path.to_owned(), text));
        Ok(())
    }

    pub fn remove(path: &Path) -> Result<(), DeviceError> {
        with_server(|server| server.run_files.remove(path));
        Ok(())
    }
}

pub mod system_file {
    use std::path::Path;

    use holdfast_device::DeviceError;

    use crate::host::with_server;

    const PROC_FILE: &str = "/proc/drbd";
    const FILES: [(&str, &str); 4] = [
        (PROC_FILE, "version: 8.4.11 (api:1/proto:86-101)\n"),
        ("/sys/module/drbd/parameters/usermode_helper", "/sbin/drbdadm\n"),
        ("/usr/bin/holdfast", ""),
        ("/sys/block/sdb/device/scsi_disk", ""),
    ];

    fn content(path: &Path) -> Option<&'static str> {
        FILES.iter().find(|(known, _)| path.as_os_str() == *known).map(|(_, content)| *content)
    }

    pub fn read(path: &Path) -> Result<Option<String>, DeviceError> {
        let mut text = content(path).map(str::to_owned);
        if let Some(text) = text.as_mut().filter(|_| path.as_os_str() == PROC_FILE) {
            text.extend(with_server(|server| server.drbd.as_ref().map(|it| it.proc_line())));
        }
        Ok(text)
    }

    pub fn exists(path: &Path) -> bool {
        content(path).is_some()
    }
}

//! The node's side of the helper's socket.

use std::path::{Path, PathBuf};

use async_trait::async_trait;
use holdfast_device::{
    AttachError, CopyPolicy, DetachMode, DeviceError, DeviceStatus, DiskFinding, DiskMark,
    OwnershipAnswer, OwnershipQuery, VolumeDevice, VolumeGrant,
};
use serde::de::DeserializeOwned;

use super::protocol::{self, Operation, Request};
use crate::FenceTest;

/// The device of one volume, through the root helper. While the helper is down, every call fails at once.
#[derive(Clone, Debug)]
pub struct HelperDevice {
    socket: PathBuf,
    volume: u64,
}

impl HelperDevice {
    pub fn new(socket: &Path, volume: u64) -> HelperDevice {
        HelperDevice { socket: socket.to_owned(), volume }
    }

    /// Tests this host's part of the fence without harm, while the cluster runs. Fails if it does not work.
    pub async fn test_fence(&self) -> Result<FenceTest, DeviceError> {
        self.call(Operation::TestFence).await
    }

    async fn call<T, E>(&self, operation: Operation) -> Result<T, E>
    where
        T: DeserializeOwned,
        E: DeserializeOwned + From<DeviceError>,
    {
        protocol::call(&self.socket, &Request::Volume { id: self.volume, operation, mark: None })
            .await
    }
}

#[async_trait]
impl VolumeDevice for HelperDevice {
    async fn inspect(&self) -> Result<DeviceStatus, DeviceError> {
        self.call(Operation::Inspect).await
    }

    async fn heartbeat(&self) -> Result<(), DeviceError> {
        self.call(Operation::Heartbeat).await
    }

    async fn attach(&self, grant: VolumeGrant) -> Result<(), AttachError> {
        self.call(Operation::Attach(grant)).await
    }

    async fn detach(&self, mode: DetachMode) -> Result<(), DeviceError> {
        self.call(Operation::Detach(mode)).await
    }

    async fn reconnect(
        &self,
        policy: CopyPolicy,
        mark: Option<DiskMark>,
    ) -> Result<Option<DiskFinding>, DeviceError> {
        let operation = Operation::Reconnect(policy);
        protocol::call(&self.socket, &Request::Volume { id: self.volume, operation, mark }).await
    }

    async fn next_query(&self) -> Result<OwnershipQuery, DeviceError> {
        self.call(Operation::NextQuery).await
    }

    async fn answer(
        &self,
        query: OwnershipQuery,
        answer: OwnershipAnswer,
    ) -> Result<(), DeviceError> {
        self.call(Operation::Answer(query, answer)).await
    }
}

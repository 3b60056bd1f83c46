//! Requests that change which storage, or which node, a volume is served from.

use holdfast_proto::types::VolumeId;
use tonic::Status;

use super::AdminService;
use super::Reply;
use crate::audit::AdminAction;
use crate::{moving_volumes, pb};

impl AdminService {
    pub(super) async fn adopt(&self, volume: VolumeId) -> Result<pb::Done, Status> {
        if self.local_state().is_some_and(|state| state.moving_volume(volume).is_some()) {
            return Err(Status::failed_precondition(format!(
                "volume {} moves between hosts: use `holdfast volume force` instead",
                volume.0
            )));
        }
        let previous_state = self.storage.troubles().into_iter().find(|(id, _)| *id == volume);
        let has_other_storage = self.cluster().is_ok_and(|cluster| {
            cluster.state().has_other_storage(volume, cluster.incarnation().node)
        });
        let previous_state = match previous_state {
            Some((_, reason)) => reason,
            None if has_other_storage => "other storage than the cluster has served".to_owned(),
            None => String::new(),
        };
        let action = AdminAction::new("adopt volume", volume.0.to_string());
        let adopted = async {
            self.storage
                .adopt(volume, has_other_storage)
                .await
                .map_err(|error| Status::failed_precondition(error.to_string()))
        };
        self.audited(action.change(format!("new mark; before: {previous_state}")), adopted).await?;
        Ok(pb::Done {})
    }

    pub(super) async fn change_moving_volume(
        &self,
        request: &pb::ChangeVolumeRequest,
    ) -> Reply<pb::Done> {
        let state = self.current_state().await?;
        let command = moving_volumes::change_command(&state, request)?;
        let explain = |refusal| moving_volumes::change_refusal_status(refusal, request.volume);
        self.submit_with(command, explain).await
    }
}

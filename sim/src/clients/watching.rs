//! A client that watches a directory. It sends one CHANGE_NOTIFY after the other and cancels each after a
//! while, so that some responses cross with the cancellation. At the end it creates a name itself and must be
//! notified of it.

use std::time::Duration;

use holdfast_client::ResponseTimeouts;
use holdfast_proto::NtStatus;
use holdfast_proto::info::notify::{FileAction, decode_changes};
use holdfast_proto::msg::Response;
use holdfast_proto::msg::change_notify::{
    ChangeNotifyFlags, ChangeNotifyRequest, ChangeNotifyResponse, CompletionFilter,
};

use super::client::SimClient;
use super::names::NameState;
use super::reclaim::is_open_gone;
use crate::event::{ClientEvent, SimHandleId};

/// How long the client waits for the last notification. The node that it asks knows of the change.
const NOTIFICATION_TIMEOUT: Duration = Duration::from_secs(5);
/// How often the client repeats this test if it loses the node or the watch.
const ATTEMPTS: u32 = 3;

/// Result of a CHANGE_NOTIFY.
enum WatchResult {
    /// Names that appeared. There may be other changes.
    Changes(Vec<String>),
    /// There was no change until the client cancelled the request.
    NoChange,
    /// There was no response, or the watch begins with this one.
    Inconclusive,
}

impl SimClient {
    /// Watches the directory until the faults are over.
    pub(super) async fn run_watcher(&mut self) {
        let dir = self.names_dir();
        let mut watched = None;
        while !self.context.have_faults_ended() && !self.context.recorder.has_violation() {
            match self.directory_handle(&dir).await {
                Some(id) => {
                    let after_interim = Duration::from_millis(50 + self.extra_random.below(1_200));
                    self.request_changes(&dir, id, &mut watched, after_interim).await;
                }
                None => self.pause_before_retry().await,
            }
            if self.extra_random.percent(3) {
                self.switch_node();
            }
        }
        self.test_final_notification(&dir, &mut watched).await;
    }

    /// Tests that a watch is notified of a new name, even if it had no notification for long.
    async fn test_final_notification(&mut self, dir: &str, watched: &mut Option<SimHandleId>) {
        for _ in 0..ATTEMPTS {
            let Some(id) = self.directory_handle(dir).await else {
                self.pause_before_retry().await;
                continue;
            };
            if *watched != Some(id) {
                // A watch reports only changes after its first request.
                self.request_changes(dir, id, watched, Duration::from_millis(50)).await;
            }
            self.name_counter += 1;
            let path = format!("{dir}n-{}-{}", self.id.0, self.name_counter);
            if self.create_file(&path).await != NameState::Exists || *watched != Some(id) {
                continue;
            }
            loop {
                match self.request_changes(dir, id, watched, NOTIFICATION_TIMEOUT).await {
                    WatchResult::Changes(appeared) if appeared.contains(&path) => return,
                    // Earlier changes are reported first.
                    WatchResult::Changes(_) => {}
                    WatchResult::NoChange => {
                        let description = format!(
                            "a watch is not notified of {path} for {NOTIFICATION_TIMEOUT:?}"
                        );
                        return self.record(ClientEvent::BadResponse { description });
                    }
                    WatchResult::Inconclusive => break,
                }
            }
        }
    }

    /// Sends one CHANGE_NOTIFY, and cancels it after `after_interim`. `watched` is the handle whose watch has begun.
    /// If the handle was reclaimed on another node, the server reports whether its watch missed changes.
    async fn request_changes(
        &mut self,
        dir: &str,
        id: SimHandleId,
        watched: &mut Option<SimHandleId>,
        after_interim: Duration,
    ) -> WatchResult {
        self.set_activity("watching");
        let Some(file_id) = self.attached_file_id(id).await else {
            return WatchResult::Inconclusive;
        };
        let request = ChangeNotifyRequest {
            flags: ChangeNotifyFlags::NONE,
            output_buffer_length: 16 << 10,
            file_id,
            completion_filter: CompletionFilter::NAMES,
        };
        let timeouts =
            ResponseTimeouts { after_interim, cancel_on_timeout: true, ..self.timeouts() };
        let sent = self.context.recorder.now();
        let is_first_request = *watched != Some(id);
        let mut result = WatchResult::Inconclusive;
        match self.request(request, timeouts).await {
            Ok((NtStatus::SUCCESS, Response::ChangeNotify(_))) | Ok((NtStatus::CANCELLED, _))
                if is_first_request =>
            {
                self.start_watch(dir, id, watched);
            }
            Ok((NtStatus::NOTIFY_ENUM_DIR, _)) => self.start_watch(dir, id, watched),
            Ok((NtStatus::SUCCESS, Response::ChangeNotify(response))) => {
                result = self.on_changes(dir, id, &response);
            }
            Ok((NtStatus::CANCELLED, _)) => result = WatchResult::NoChange,
            Ok((status, _)) if is_open_gone(status) => {
                self.on_handle_lost(id, status);
                return WatchResult::Inconclusive;
            }
            Ok((status, _)) if status.is_not_now() => self.pause_before_retry().await,
            Ok((NtStatus::NOTIFY_CLEANUP, _)) | Err(_) => return WatchResult::Inconclusive,
            Ok((status, _)) => {
                let description = format!("a watch gets the status {status}");
                self.record(ClientEvent::BadResponse { description });
                return WatchResult::Inconclusive;
            }
        }
        self.confirm_handle(id, sent);
        result
    }

    fn start_watch(&self, dir: &str, id: SimHandleId, watched: &mut Option<SimHandleId>) {
        *watched = Some(id);
        self.record(ClientEvent::WatchStarted { handle: id, dir: dir.to_owned() });
    }

    fn on_changes(
        &self,
        dir: &str,
        id: SimHandleId,
        response: &ChangeNotifyResponse,
    ) -> WatchResult {
        let changes = match decode_changes(&response.output) {
            Ok(changes) => changes,
            Err(error) => {
                let description = format!("changes that are none: {error}");
                self.record(ClientEvent::BadResponse { description });
                return WatchResult::Inconclusive;
            }
        };
        let appears = [FileAction::ADDED, FileAction::RENAMED_NEW_NAME];
        let appeared = changes.into_iter().filter(|change| appears.contains(&change.action));
        let appeared: Vec<String> =
            appeared.map(|change| format!("{dir}{}", change.name)).collect();
        self.record(ClientEvent::WatchNotified { handle: id, appeared: appeared.clone() });
        WatchResult::Changes(appeared)
    }
}

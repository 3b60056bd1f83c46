//! The recorder that all parts of the world share, with the world's clock.

use std::sync::OnceLock;

use parking_lot::Mutex;

use crate::diagnosis::WorldView;
use crate::event::{ClientEvent, SimClientId, SimEvent, SimTime};
use crate::recorder::EventRecorder;

/// Shared by all parts that record events.
pub struct SharedRecorder {
    recorder: Mutex<EventRecorder>,
    /// Returns the state of the world for the diagnosis. It is called whenever an event is recorded: a task of
    /// its own would change the run.
    viewer: OnceLock<WorldViewer>,
}

type WorldViewer = Box<dyn Fn() -> Option<WorldView> + Send + Sync>;

impl SharedRecorder {
    pub fn new(recorder: EventRecorder) -> SharedRecorder {
        SharedRecorder { recorder: Mutex::new(recorder), viewer: OnceLock::new() }
    }

    /// From now on, adds the state of the world to the diagnosis, if there is one.
    pub fn record_views(&self, viewer: impl Fn() -> Option<WorldView> + Send + Sync + 'static) {
        if self.recorder.lock().diagnosis.is_some() {
            // An earlier function stays in use.
            let _ = self.viewer.set(Box::new(viewer));
        }
    }

    /// Simulated time since the world began.
    pub fn now(&self) -> SimTime {
        madsim::time::TimeHandle::current().elapsed()
    }

    pub fn record(&self, event: SimEvent) {
        let at = self.now();
        if let Some(view) = self.viewer.get().and_then(|viewer| viewer()) {
            self.recorder.lock().record_view(at, view);
        }
        self.recorder.lock().record(at, &event);
    }

    pub fn record_client_event(&self, client: SimClientId, event: ClientEvent) {
        self.record(SimEvent::Client { client, event });
    }

    pub fn record_fault(&self, description: String) {
        self.record(SimEvent::Fault { description });
    }

    pub fn count(&self, name: &str, count: u64) {
        self.recorder.lock().counters.add(name, count);
    }

    /// True once a property was violated. Nothing after that is judged.
    pub fn has_violation(&self) -> bool {
        self.recorder.lock().violation().is_some()
    }

    /// Calls `action` with the recorder.
    pub fn with<T>(&self, action: impl FnOnce(&mut EventRecorder) -> T) -> T {
        action(&mut self.recorder.lock())
    }
}

//! An application that was moved to another client closes what it has open at the old one ([MS-SMB2]
//! 3.3.5.9.13).

use holdfast_proto::types::OpenId;

use crate::apply::*;
use crate::command::{AppInstance, OpenTerms, Place};
use crate::planted::{self, PlantedBug};
use crate::state::Open;

impl Transition<'_> {
    /// Closes what the application has open through other clients. That comes before all other checks, so that no lease
    /// is broken for these opens. If a node serves one, that node must close it, and the CREATE is submitted again.
    /// `None`: no such open is left.
    pub(in crate::apply) fn follow_application(
        &mut self,
        terms: &OpenTerms,
        place: &Place,
        file: FileKey,
    ) -> Option<Decided> {
        let instance = terms.app_instance?;
        let left: Vec<&Open> = self
            .state
            .file(file)?
            .opens()
            .filter(|open| {
                open.client_guid != terms.client_guid
                    && open.share == terms.share
                    && open.app_instance.is_some_and(|other| other.id == instance.id)
            })
            .collect();
        if left.iter().any(|open| open.app_instance.is_some_and(|other| outlives(other, instance)))
        {
            sometimes!("application_comes_back_in_an_older_version");
            return Some(Refusal::ForcedClosed.into());
        }
        let goes = |open: &&Open| {
            terms.may_read || open.create_guid.is_none() && !terms.continuously_available
        };
        let going: Vec<_> = left.into_iter().filter(goes).collect();
        let served = going.iter().find_map(|open| Some((open.open_ref(), open.bound_to()?)));
        if let Some((open, (owner, session))) = served
            && !planted::is(PlantedBug::ApplicationClosedUnasked)
        {
            sometimes!("application_left_an_open_on_another_node", owner != self.submitter());
            return Some(Decided::Now(Outcome::LeftBehind { open, owner, session }));
        }
        let going: Vec<_> = going.into_iter().map(|open| open.id).collect();
        if going.is_empty() {
            return None;
        }
        sometimes!("application_left_an_open_that_nobody_serves");
        for duty in self.close_all(going) {
            self.hand_over(duty);
        }
        // The file may be deleted with its last open.
        self.state.name_in_use(place).map(Decided::Wait)
    }

    /// Called when a client gets an open. CREATEs of the same application that wait at the file are decided again,
    /// because they may close this open.
    pub(in crate::apply) fn note_application(&mut self, open: OpenId) {
        let of_application = self.state.open(open).is_some_and(|open| open.app_instance.is_some());
        if let (true, Some(file)) = (of_application, self.state.file_of(open)) {
            self.touch(file);
        }
    }
}

/// True if the open is not closed for that instance: an open with a version is closed only by a greater one.
fn outlives(open: AppInstance, instance: AppInstance) -> bool {
    open.version.is_some_and(|version| instance.version.is_none_or(|newer| newer <= version))
}

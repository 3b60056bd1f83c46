//! What a scale-out share may grant.

use super::*;

#[test]
fn a_scale_out_share_grants_only_read_leases_but_persistent_handles() {
    let is_accepted = |scale_out, state| {
        let share = ShareKind { scale_out, ..AVAILABLE_SHARE };
        let mut dialogue = TestDialogue::default();
        let logon = dialogue.submit(HistoryClientId(0), ClientOperation::LogOn { share });
        dialogue.respond(logon, ModelResponse::SUCCESS);
        let line = "c0 h1 create a access=rw share=r lease=RWH key=1 persistent";
        dialogue.exchange(line, created_with(state, ModelDurability::Persistent)).is_accepted()
    };
    assert!(is_accepted(true, LeaseState::READ));
    assert!(!is_accepted(true, LeaseState::RH));
    assert!(!is_accepted(true, LeaseState::RWH));
    assert!(is_accepted(false, LeaseState::RWH));
}

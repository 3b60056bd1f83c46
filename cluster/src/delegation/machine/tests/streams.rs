//! A file and its streams are decided in one place.

use super::*;

const STREAM: FileKey = FileKey { volume: VolumeId(1), file: 20 };
const OTHER_STREAM: FileKey = FileKey { volume: VolumeId(1), file: 21 };

fn open_stream(terms: OpenTerms, stream: FileKey) -> Command {
    let file = LocatedDirectory { dir: FILE, location: in_dir(&{ FILE.file }.to_string()) };
    let location = file.child(&format!(":{}", { stream.file }));
    Command::OpenFile { terms, file: stream, location, directory: false }
}

#[test]
fn a_file_that_may_be_deleted_takes_its_streams_into_the_log() {
    let mut machine = machine(false);
    let reading = plain_terms(&machine, AccessMask::READ_DATA);
    let deleting = plain_terms(&machine, AccessMask::DELETE);
    for stream in [STREAM, OTHER_STREAM] {
        granted(decide_delegated(&mut machine, open_stream(reading.clone(), stream)));
    }
    let files = files_to_record_for(&mut machine, open_file(deleting, FILE));
    let recorded = machine.try_begin_recording(&files).unwrap().files;
    assert_eq!(Vec::from_iter(recorded.iter().map(|file| file.file)), [STREAM, OTHER_STREAM]);
}

#[test]
fn a_file_is_not_opened_here_while_its_stream_is_recorded() {
    let mut machine = machine(false);
    let terms = plain_terms(&machine, AccessMask::READ_DATA);
    granted(decide_delegated(&mut machine, open_stream(terms.clone(), STREAM)));
    machine.try_begin_recording(&BTreeSet::from([STREAM])).unwrap();
    let (route, _) = machine.decide(open_file(terms, FILE), millis(1000));
    assert!(matches!(route, CommandRoute::AwaitRecording(_)), "{route:?}");
}

#[test]
fn the_log_decides_about_a_stream_that_may_be_deleted() {
    let mut machine = machine(false);
    let reading = plain_terms(&machine, AccessMask::READ_DATA);
    let deleting = plain_terms(&machine, AccessMask::DELETE);
    assert!(is_routed_to_log(&mut machine, open_stream(deleting.clone(), STREAM)));
    granted(decide_delegated(&mut machine, open_file(deleting, FILE)));
    assert_eq!(
        files_to_record_for(&mut machine, open_stream(reading, STREAM)),
        BTreeSet::from([FILE])
    );
}

//! Direct I/O where the temporary directory has it. `tests/system/test_direct_io.py` has XFS and ext4, and their faults.

use std::sync::Arc;

use bytes::Bytes;
use futures::future::join_all;
use holdfast_proto::types::{FileAttributes, VolumeId};

use crate::VfsFile;
use crate::conformance::TestVolume;
use crate::local::LocalVolume;
use crate::local::tests::ScratchDirectory;

const BLOCK: usize = 4096;
const BLOCKS: usize = 300;

async fn file_of_zeros(scratch: &ScratchDirectory) -> Arc<dyn VfsFile> {
    let volume = LocalVolume::open(scratch.path(), VolumeId(7)).unwrap();
    let fixture = TestVolume::new(Arc::new(volume)).await;
    let key = fixture.create_file(&fixture.root, "disk", "").await;
    let file = fixture.open(&fixture.root.child("disk", key)).await;
    file.write_at(0, vec![0; BLOCKS * BLOCK].into(), true).await.unwrap();
    file
}

#[tokio::test]
async fn direct_and_buffered_requests_see_the_same_data() {
    let scratch = ScratchDirectory::new();
    let file = file_of_zeros(&scratch).await;
    let mut expected = vec![0; BLOCKS * BLOCK];
    for round in 1..=10 {
        // Every fifth write is not aligned, and shares a large page of the cache with its neighbours.
        let writes = (0..BLOCKS).map(|block| {
            let start = block * BLOCK + usize::from(block % 5 == round % 5);
            let content = &mut expected[start..(block + 1) * BLOCK];
            content.fill((round + block) as u8);
            file.write_unbuffered(start as u64, Bytes::copy_from_slice(content))
        });
        let writes = join_all(Vec::from_iter(writes));
        let reads = join_all((0..BLOCKS).map(|block| file.read_at((block * BLOCK) as u64, 100)));
        let (written, read) = tokio::join!(writes, reads);
        assert!(written.iter().all(Result::is_ok) && read.iter().all(Result::is_ok));
        let len = expected.len() as u32;
        assert!(file.read_unbuffered(0, len).await.unwrap() == expected, "round {round}");
        assert!(file.read_at(0, len).await.unwrap() == expected, "round {round}");
    }
    file.sync().await.unwrap();
}

#[tokio::test]
async fn overlapping_writes_do_not_mix_their_blocks() {
    let scratch = ScratchDirectory::new();
    let file = file_of_zeros(&scratch).await;
    let len = BLOCKS * BLOCK;
    let writes = (1..=8).map(|byte| file.write_unbuffered(0, vec![byte; len].into()));
    assert!(join_all(writes).await.iter().all(Result::is_ok));
    let read = file.read_unbuffered(0, len as u32).await.unwrap();
    assert!(read[0] > 0 && read == vec![read[0]; len]);
}

#[tokio::test]
async fn requests_at_the_end_of_the_file_get_the_answers_of_buffered_ones() {
    let scratch = ScratchDirectory::new();
    let file = file_of_zeros(&scratch).await;
    let end = (BLOCKS * BLOCK) as u64;
    file.write_unbuffered(end, vec![1; BLOCK].into()).await.unwrap();
    file.write_unbuffered(end, vec![2; BLOCK].into()).await.unwrap();
    assert_eq!(file.read_unbuffered(end, 2 * BLOCK as u32).await.unwrap(), vec![2; BLOCK]);
    assert_eq!(file.read_unbuffered(2 * end, BLOCK as u32).await.unwrap(), vec![]);
    assert_eq!(file.read_unbuffered(0, 0).await.unwrap(), vec![]);
}

#[tokio::test]
async fn each_direct_write_sets_the_archive_attribute() {
    let scratch = ScratchDirectory::new();
    let file = file_of_zeros(&scratch).await;
    for _ in 0..2 {
        file.set_attributes(FileAttributes::HIDDEN).await.unwrap();
        file.write_unbuffered(0, vec![1; BLOCK].into()).await.unwrap();
        assert!(file.stat().await.unwrap().attributes.contains(FileAttributes::ARCHIVE));
    }
}

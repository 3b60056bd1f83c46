//! Zeros that are written ahead of the log's end.

use super::*;

const PADDED: WalConfig = WalConfig { zeros_ahead: 800, ..SMALL };

fn lengths(disk: &SimDisk) -> Vec<u64> {
    disk.files().into_iter().map(|(_, length)| length).collect()
}

#[tokio::test]
async fn most_appends_leave_the_length_of_the_file_as_it_is() {
    let disk = created(1).await;
    let wal = Wal::open(disk.boot(), IDENTITY, PADDED).await.unwrap();
    append_durably(&wal, entries(1, 0..1)).await.unwrap();
    let before = lengths(&disk);
    for index in 1..5 {
        append_durably(&wal, entries(1, index..index + 1)).await.unwrap();
        assert_eq!(lengths(&disk), before);
    }
    disk.crash();
    assert_eq!(all(&open(&disk).await.unwrap()).await, entries(1, 0..5));
    assert!(lengths(&disk) < before, "recovery cuts the zeros");
}

#[tokio::test]
async fn the_segments_are_the_same_as_without_zeros() {
    let mut segments = Vec::new();
    for config in [SMALL, PADDED] {
        let disk = created(1).await;
        let wal = Wal::open(disk.boot(), IDENTITY, config).await.unwrap();
        for index in 0..60 {
            append_durably(&wal, entries(1, index..index + 1)).await.unwrap();
        }
        disk.crash();
        assert_eq!(all(&open(&disk).await.unwrap()).await, entries(1, 0..60));
        let contents = |(name, _): (String, u64)| disk.contents(&name).unwrap();
        segments.push(disk.files().into_iter().map(contents).collect::<Vec<_>>());
    }
    assert!(segments[0].len() > 2);
    assert_eq!(segments[0], segments[1]);
}

#[tokio::test]
async fn a_group_is_written_if_there_is_no_space_for_zeros() {
    let disk = created(1).await;
    let wal = Wal::open(disk.boot(), IDENTITY, PADDED).await.unwrap();
    disk.set_capacity(lengths(&disk).iter().sum::<u64>() + 300);
    append_durably(&wal, entries(1, 0..1)).await.unwrap();
    disk.crash();
    disk.set_capacity(u64::MAX);
    assert_eq!(all(&open(&disk).await.unwrap()).await, entries(1, 0..1));
}

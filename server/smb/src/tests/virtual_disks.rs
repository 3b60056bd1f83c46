//! Controls for virtual disks on storage that cannot clone blocks. `tests/real_clients/virtual_disks.py` covers XFS and
//! btrfs.

use bytes::Bytes;
use holdfast_proto::NtStatus;
use holdfast_proto::fsctl::{
    CtlCode, FileRegion, FileRegions, FsctlPayload, OffloadToken, OffloadWrite, OffloadWriteOutput,
    RangeToken,
};

use super::helpers::{ioctl, node, open_file, read, write};
use crate::wire_client::WireClient;

#[tokio::test]
async fn a_file_is_one_valid_region_up_to_its_end() {
    let (node, _) = node();
    let mut client = WireClient::on_share(&node, "data").await;
    let file = open_file(&mut client, "disk").await;
    write(&mut client, file, 0, &[1; 1000]).await;
    let region = |offset, length, usage| FileRegion { offset, length, usage };
    let found = |region| {
        (NtStatus::SUCCESS, FileRegions { total_count: 1, regions: vec![region] }.to_bytes())
    };
    let invalid = (NtStatus::INVALID_PARAMETER, Bytes::new());
    for (input, expected) in [
        (Bytes::new(), found(region(0, 1000, 1))),
        (region(600, 600, 2).to_bytes(), found(region(600, 400, 2))),
        (region(1000, 1, 1).to_bytes(), (NtStatus::SUCCESS, Bytes::new())),
        (region(0, 0, 1).to_bytes(), invalid.clone()),
        (region(0, 1, 4).to_bytes(), invalid.clone()),
        (region(u64::MAX, 2, 1).to_bytes(), invalid),
        (Bytes::from_static(&[0; 23]), (NtStatus::BUFFER_TOO_SMALL, Bytes::new())),
    ] {
        assert_eq!(ioctl(&mut client, file, CtlCode::QUERY_FILE_REGIONS, input).await, expected);
    }
}

#[tokio::test]
async fn the_zero_token_works_without_block_cloning() {
    let (node, _) = node();
    let mut client = WireClient::on_share(&node, "data").await;
    let file = open_file(&mut client, "disk").await;
    write(&mut client, file, 0, &[1; 1000]).await;
    let zeros =
        OffloadWrite { offset: 512, length: 4096, transfer_offset: 0, token: OffloadToken::Zero };
    let forged = RangeToken {
        volume: 1,
        offset: u64::MAX,
        length: u64::MAX,
        expires_millis: u64::MAX,
        secret: [0; 32],
    };
    for (request, status) in [
        (OffloadWrite { offset: 1, ..zeros }, NtStatus::INVALID_PARAMETER),
        (OffloadWrite { length: u64::MAX - 511, ..zeros }, NtStatus::INVALID_PARAMETER),
        (OffloadWrite { offset: 1024, ..zeros }, NtStatus::END_OF_FILE),
        (OffloadWrite { token: OffloadToken::Foreign, ..zeros }, NtStatus::INVALID_TOKEN),
        (OffloadWrite { token: OffloadToken::Range(forged), ..zeros }, NtStatus::INVALID_TOKEN),
    ] {
        assert_eq!(
            ioctl(&mut client, file, CtlCode::OFFLOAD_WRITE, request.to_bytes()).await.0,
            status,
            "{request:?}"
        );
    }
    let (_, output) = ioctl(&mut client, file, CtlCode::OFFLOAD_WRITE, zeros.to_bytes()).await;
    assert_eq!(output, OffloadWriteOutput { length_written: 512 }.to_bytes());
    assert_eq!(read(&mut client, file).await, [vec![1; 512], vec![0; 488]].concat());
    for code in [
        CtlCode::OFFLOAD_READ,
        CtlCode::GET_INTEGRITY_INFORMATION,
        CtlCode::SET_INTEGRITY_INFORMATION,
    ] {
        assert_eq!(
            ioctl(&mut client, file, code, Bytes::new()).await.0,
            NtStatus::INVALID_DEVICE_REQUEST
        );
    }
}

/// [MS-SMB2] 3.3.5.15: by this status Hyper-V learns that the server has no shared virtual disks.
#[tokio::test]
async fn controls_for_shared_virtual_disks_are_invalid_device_requests() {
    let (node, _) = node();
    let mut client = WireClient::on_share(&node, "data").await;
    let file = open_file(&mut client, "disk.vhdx").await;
    for code in [0x9_0300, 0x9_0304, 0x9_0364].map(CtlCode) {
        let (status, _) = ioctl(&mut client, file, code, Bytes::new()).await;
        assert_eq!(status, NtStatus::INVALID_DEVICE_REQUEST, "{code:?}");
    }
}

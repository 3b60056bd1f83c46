//! Payloads of control codes.

use core::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use bytes::Bytes;
use holdfast_proto::fsctl::network_interface_info::InterfaceCapability;
use holdfast_proto::fsctl::*;
use holdfast_proto::msg::FileId;
use holdfast_proto::msg::negotiate::{GlobalCapabilities, SecurityMode};
use holdfast_proto::types::{Dialect, FileTime};

use super::{Sample, guid};

fn payload<P: FsctlPayload + core::fmt::Debug>(
    message: &'static str,
    case: &'static str,
    about: &'static str,
    value: P,
) -> Sample {
    Sample { message, case, about, bytes: value.to_bytes(), decoded: format!("{value:#?}") }
}

fn interfaces() -> NetworkInterfaceInfo {
    let interface = NetworkInterface {
        if_index: 2,
        capability: InterfaceCapability::RSS_CAPABLE,
        link_speed: 10_000_000_000,
        address: IpAddr::V4(Ipv4Addr::new(192, 0, 2, 7)),
    };
    let v6 = IpAddr::V6(Ipv6Addr::new(0x2001, 0xDB8, 0, 0, 0, 0, 0, 7));
    NetworkInterfaceInfo {
        interfaces: vec![interface, NetworkInterface { if_index: 3, address: v6, ..interface }],
    }
}

fn copy() -> SrvCopychunkCopy {
    SrvCopychunkCopy {
        source_key: [0x21; 24],
        chunks: vec![
            SrvCopychunk { source_offset: 0, target_offset: 4096, length: 1 << 20 },
            SrvCopychunk { source_offset: 1 << 20, target_offset: 0, length: 1 },
        ],
    }
}

#[expect(clippy::too_many_lines, reason = "a list of samples")]
pub fn samples() -> Vec<Sample> {
    let capabilities = GlobalCapabilities(0x7F);
    let security_mode = SecurityMode::SIGNING_ENABLED;
    let offered = ValidateNegotiateInfoRequest {
        capabilities,
        guid: guid(0x10),
        security_mode,
        dialects: vec![Dialect::SMB_2_1, Dialect::SMB_3_0],
    };
    let chosen = ValidateNegotiateInfoResponse {
        capabilities,
        guid: guid(0x20),
        security_mode,
        dialect: Dialect::SMB_3_0,
    };
    let object_id = ObjectIdBuffer {
        object_id: guid(1),
        birth_volume_id: guid(2),
        birth_object_id: guid(3),
        domain_id: guid(4),
    };
    let link = ReparsePoint::symbolic_link(&SymbolicLink {
        substitute_name: "..\\there".into(),
        print_name: "there".into(),
        relative: true,
    });
    let foreign = ReparsePoint {
        tag: ReparseTag(0x55),
        guid: Some(guid(5)),
        data: Bytes::from_static(b"whatever"),
    };
    let wait = PipeWaitRequest { timeout: Some(-5_000_000), name: "srvsvc".into() };
    let forever = PipeWaitRequest { timeout: None, name: "wkssvc".into() };
    let referral =
        DfsGetReferralsRequest { max_referral_level: 4, request_file_name: "\\files\\demo".into() };
    let with_site =
        DfsGetReferralsExRequest { request: referral.clone(), site_name: Some("Oslo".into()) };
    let progress = SrvCopychunkResponse {
        chunks_written: 2,
        chunk_bytes_written: 0,
        total_bytes_written: (1 << 20) + 1,
    };
    let key = SrvRequestResumeKeyResponse { resume_key: [0x21; 24] };
    let made = [1_709_210_096, 0].map(|seconds| FileTime::from_unix(seconds, 0));
    let versions = SrvSnapshotArray { count: 2, snapshots: made.to_vec() };
    let state = CompressionState { format: CompressionFormat::LZNT1 };
    let part = FileRange { offset: 4096, length: 1 << 16 };
    let shared = DuplicateExtents {
        source: FileId { persistent: 7, volatile: 8 },
        source_offset: 0,
        target_offset: 4096,
        byte_count: 1 << 16,
    };
    let trim = FileLevelTrim { key: 0, ranges: vec![part, FileRange::from(0..512)] };
    let zeros = SetZeroData { offset: 512, beyond_final_zero: 4096 };
    let allocated = AllocatedRanges { ranges: vec![FileRange::from(0..1), part] };
    let asked = QueryAllocatedRanges { range: part };
    let trimmed = FileLevelTrimOutput { ranges_processed: 2 };
    let atomic = DuplicateExtentsEx { extents: shared, source_atomic: true };
    let region = FileRegion { offset: 512, length: 4096, usage: 1 };
    let regions = FileRegions { total_count: 1, regions: vec![region] };
    let setting = IntegritySetting { algorithm: ChecksumAlgorithm::CRC64, flags: 1 };
    let integrity = IntegrityInformation { setting, checksum_chunk_size: 4096, cluster_size: 4096 };
    let enable = SetIntegrityEx { enable: true, keep_unchanged: false, flags: 0, version: 1 };
    let read = OffloadRead { lifetime_millis: 1000, offset: 512, length: 4096 };
    let token = OffloadToken::Range(RangeToken {
        volume: 1,
        offset: 512,
        length: 1000,
        expires_millis: 1_709_210_096_000,
        secret: [0x21; 32],
    });
    let issued = OffloadReadOutput { all_zero_beyond: true, transfer_length: 1024, token };
    let write =
        OffloadWrite { offset: 512, length: 4096, transfer_offset: 0, token: OffloadToken::Zero };
    let written = OffloadWriteOutput { length_written: 4096 };
    vec![
        payload("fsctl_duplicate_extents_ex", "atomic", "all or nothing", atomic),
        payload("fsctl_file_region", "plain", "a part", region),
        payload("fsctl_file_regions", "one", "valid data", regions),
        payload("fsctl_integrity_setting", "plain", "not enforced", setting),
        payload("fsctl_integrity_information", "plain", "not enforced", integrity),
        payload("fsctl_set_integrity_ex", "on", "any checksum", enable),
        payload("fsctl_offload_read", "plain", "a part, for a second", read),
        payload("fsctl_offload_read_output", "end", "the end of a file", issued),
        payload("fsctl_offload_write", "zero", "the zero token", write),
        payload("fsctl_offload_write_output", "plain", "all of it", written),
        payload("fsctl_allocated_ranges", "two", "a byte, and more behind a hole", allocated),
        payload("fsctl_duplicate_extents", "plain", "a part, to another place", shared),
        payload("fsctl_file_level_trim", "two", "two ranges", trim),
        payload("fsctl_file_level_trim_output", "plain", "both", trimmed),
        payload("fsctl_query_allocated_ranges", "plain", "a part", asked),
        payload("fsctl_set_sparse", "off", "no longer", SetSparse { sparse: false }),
        payload("fsctl_set_zero_data", "plain", "a part", zeros),
        payload("fsctl_compression_state", "plain", "compressed", state),
        payload("fsctl_validate_negotiate_info_request", "two", "two dialects", offered),
        payload("fsctl_validate_negotiate_info_response", "plain", "the chosen one", chosen),
        payload("fsctl_network_interface_info", "both", "an address of each kind", interfaces()),
        payload("fsctl_object_id_buffer", "plain", "four ids", object_id),
        payload("fsctl_pipe_wait_request", "timed", "with a time-out", wait),
        payload("fsctl_pipe_wait_request", "forever", "without a time-out", forever),
        payload("fsctl_reparse_point", "link", "a symbolic link", link),
        payload("fsctl_reparse_point", "foreign", "somebody's own", foreign),
        payload("fsctl_dfs_get_referrals_ex_request", "site", "a path and a site", with_site),
        payload("fsctl_dfs_get_referrals_request", "plain", "a path", referral),
        payload(
            "fsctl_resiliency_request",
            "plain",
            "a minute",
            ResiliencyRequest { timeout: 60_000 },
        ),
        payload("fsctl_srv_copychunk_copy", "two", "two ranges", copy()),
        payload("fsctl_srv_copychunk_response", "plain", "all of it", progress),
        payload("fsctl_srv_request_resume_key_response", "plain", "a key", key),
        payload("fsctl_srv_snapshot_array", "two", "two earlier versions", versions),
    ]
}

//! The rows of the table for databases and virtual disks.

/// What the requests of a case do.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DiskAccess {
    SequentialWrites,
    RandomWrites,
    /// Random writes to a file that consists of a hole.
    SparseWrites,
    /// Random requests, seven in ten of them reads, to a file that is not in the page cache.
    Mixed,
    ColdReads,
    CachedReads,
}

/// One workload of `holdfast bench --only disk`. Every write is written through.
#[derive(Clone, Debug)]
pub struct DiskCase {
    pub title: String,
    pub access: DiskAccess,
    pub block_kib: u32,
    pub depth: u32,
    pub clients: u32,
    /// Size of each client's file.
    pub file_mib: u32,
    pub is_unbuffered: bool,
    /// Another client writes a large file meanwhile.
    pub is_beside_copy: bool,
}

impl DiskCase {
    fn new(work: &str, access: DiskAccess, block_kib: u32, depth: u32) -> DiskCase {
        DiskCase {
            title: format!("disk: {work}, {block_kib} KiB, depth {depth}"),
            access,
            block_kib,
            depth,
            clients: 1,
            file_mib: 1024,
            is_unbuffered: true,
            is_beside_copy: false,
        }
    }

    fn variant(&self, difference: &str) -> DiskCase {
        DiskCase { title: format!("{}, {difference}", self.title), ..self.clone() }
    }

    fn buffered(&self) -> DiskCase {
        DiskCase { is_unbuffered: false, ..self.variant("buffered") }
    }

    pub fn read_percent(&self) -> u32 {
        match self.access {
            DiskAccess::SequentialWrites | DiskAccess::RandomWrites | DiskAccess::SparseWrites => 0,
            DiskAccess::Mixed => 70,
            DiskAccess::ColdReads | DiskAccess::CachedReads => 100,
        }
    }

    /// True if fio can do the same work, and that work reaches the disk.
    pub fn is_beside_fio(&self) -> bool {
        self.is_unbuffered
            && self.clients == 1
            && !self.is_beside_copy
            && self.access != DiskAccess::CachedReads
    }

    pub fn bench_options(&self) -> Vec<String> {
        let mut options = vec![
            "--only=disk".to_owned(),
            format!("--clients={}", self.clients),
            format!("--queue-depth={}", self.depth),
            format!("--block-size={}k", self.block_kib),
            format!("--disk-mib={}", self.file_mib),
            format!("--read-percent={}", self.read_percent()),
        ];
        let flags = [
            (self.access == DiskAccess::SequentialWrites, "--sequential"),
            (self.access == DiskAccess::SparseWrites, "--sparse"),
            (self.is_unbuffered, "--unbuffered"),
        ];
        options
            .extend(flags.iter().filter(|(is_set, _)| *is_set).map(|(_, flag)| flag.to_string()));
        options
    }
}

pub fn all_cases() -> Vec<DiskCase> {
    let log = DiskCase::new("a log", DiskAccess::SequentialWrites, 4, 1);
    let writes = |depth| DiskCase::new("random writes", DiskAccess::RandomWrites, 8, depth);
    let cached_reads = |depth| DiskCase::new("cached reads", DiskAccess::CachedReads, 8, depth);
    vec![
        log.clone(),
        DiskCase::new("a log", DiskAccess::SequentialWrites, 64, 8),
        writes(1),
        writes(32),
        DiskCase::new("filling a sparse file", DiskAccess::SparseWrites, 64, 16),
        DiskCase::new("random writes", DiskAccess::RandomWrites, 1024, 8),
        DiskCase::new("cold reads", DiskAccess::ColdReads, 8, 32),
        DiskCase::new("70 % reads", DiskAccess::Mixed, 8, 32),
        cached_reads(1),
        cached_reads(32),
        log.buffered(),
        writes(32).buffered(),
        DiskCase { is_beside_copy: true, ..log.variant("beside a large copy") },
        DiskCase { clients: 64, file_mib: 16, ..writes(32).variant("64 clients") },
        DiskCase { file_mib: 10 * 1024, ..writes(32).variant("10 GiB") },
    ]
}

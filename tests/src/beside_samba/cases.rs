//! What is compared: one case for each row of the table.

/// What a row shows.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum MetricKind {
    /// Operations per second.
    Rate,
    /// Megabytes per second.
    Throughput,
    /// The median latency in milliseconds.
    Latency,
}

/// One measurement of `holdfast bench` with its settings.
#[derive(Clone, Debug)]
pub struct BenchmarkCase {
    pub title: String,
    pub measurement: String,
    /// Numbers of clients.
    pub clients: Vec<u64>,
    /// Further options of `holdfast bench`.
    pub options: Vec<&'static str>,
    /// The clients use all three nodes instead of one.
    pub is_spread: bool,
    /// The share is continuously available, and Samba confirms only what is on the disk.
    pub is_continuously_available: bool,
}

impl BenchmarkCase {
    /// Clients of one node on a share that is not continuously available.
    pub fn new(title: &str, measurement: &str, clients: &[u64]) -> BenchmarkCase {
        BenchmarkCase {
            title: title.to_owned(),
            measurement: measurement.to_owned(),
            clients: clients.to_vec(),
            options: Vec::new(),
            is_spread: false,
            is_continuously_available: false,
        }
    }

    fn with_options(mut self, options: &[&'static str]) -> BenchmarkCase {
        self.options.extend(options);
        self
    }

    fn spread(self) -> BenchmarkCase {
        BenchmarkCase { is_spread: true, ..self }
    }

    fn continuously_available(self) -> BenchmarkCase {
        BenchmarkCase { is_continuously_available: true, ..self }
    }

    pub fn metric(&self) -> MetricKind {
        match self.measurement.as_str() {
            "read" | "write" => MetricKind::Throughput,
            "lease-break" | "lease-notice" => MetricKind::Latency,
            _ => MetricKind::Rate,
        }
    }
}

/// The rows of the whole table.
pub fn all() -> Vec<BenchmarkCase> {
    const ALL: &[u64] = &[1, 8, 64];
    const NAMES: [(&str, &str); 3] =
        [("read attributes", "stat"), ("open, close", "open"), ("create, delete, close", "temp")];
    let mut cases = NAMES.map(|(title, name)| BenchmarkCase::new(title, name, ALL)).to_vec();
    cases.push(BenchmarkCase::new(
        "the same with lease and durable handle",
        "temp-durable",
        &[1, 8],
    ));
    cases.push(
        BenchmarkCase::new("the same with a persistent handle", "temp-persistent", ALL)
            .continuously_available(),
    );
    cases.push(
        BenchmarkCase::new("open persistently, close", "persistent", ALL).continuously_available(),
    );
    for (directories, options) in
        [("a folder each", &["--folder-per-client"][..]), ("one folder", &[])]
    {
        cases.extend(NAMES.map(|(title, name)| {
            let title = format!("three nodes, {directories}: {title}");
            BenchmarkCase::new(&title, name, &[8, 64]).with_options(options).spread()
        }));
    }
    cases.push(BenchmarkCase::new("QUERY_INFO of an open file", "query", &[1]));
    cases.push(
        BenchmarkCase::new("list 10,000 files", "list", &[1]).with_options(&["--files", "10000"]),
    );
    cases.push(BenchmarkCase::new("lease break, until notified", "lease-notice", &[2]).spread());
    cases.push(BenchmarkCase::new("lease break, until opened", "lease-break", &[2]).spread());
    let mut cases: Vec<BenchmarkCase> =
        cases.into_iter().map(|case| case.with_options(&["--cmac"])).collect();
    // Each server signs transfers with the algorithm that it prefers.
    for name in ["write", "read"] {
        let case = |how: &str| BenchmarkCase::new(&format!("{name}, {how}"), name, &[1, 8]);
        let available = case("signed, continuously available").continuously_available();
        cases.extend([case("signed"), case("encrypted").with_options(&["--encrypt"]), available]);
    }
    cases
}

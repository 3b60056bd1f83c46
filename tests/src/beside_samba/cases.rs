//! What is compared: one case for each row of the table.

/// What a row shows.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Figure {
    /// Operations per second.
    Rate,
    /// Megabytes per second.
    Throughput,
    /// The median latency in milliseconds.
    Latency,
}

/// One measurement of `holdfast bench` with its settings.
#[derive(Clone, Debug)]
pub struct Case {
    pub title: String,
    pub measurement: String,
    /// Numbers of clients.
    pub clients: Vec<u64>,
    /// Further options of `holdfast bench`.
    pub options: Vec<&'static str>,
    /// The clients use all three nodes instead of one.
    pub is_spread: bool,
    /// The share is continuously available, and Samba confirms only what is on the disk.
    pub is_available: bool,
}

impl Case {
    /// Clients of one node on a share that is not continuously available.
    pub fn new(title: &str, measurement: &str, clients: &[u64]) -> Case {
        Case {
            title: title.to_owned(),
            measurement: measurement.to_owned(),
            clients: clients.to_vec(),
            options: Vec::new(),
            is_spread: false,
            is_available: false,
        }
    }

    fn with(mut self, options: &[&'static str]) -> Case {
        self.options.extend(options);
        self
    }

    fn spread(self) -> Case {
        Case { is_spread: true, ..self }
    }

    fn available(self) -> Case {
        Case { is_available: true, ..self }
    }

    pub fn figure(&self) -> Figure {
        match self.measurement.as_str() {
            "read" | "write" => Figure::Throughput,
            "lease-break" | "lease-notice" => Figure::Latency,
            _ => Figure::Rate,
        }
    }
}

/// The rows of the whole table.
pub fn all() -> Vec<Case> {
    const ALL: &[u64] = &[1, 8, 64];
    const NAMES: [(&str, &str); 3] =
        [("read attributes", "stat"), ("open, close", "open"), ("create, delete, close", "temp")];
    let mut cases = NAMES.map(|(title, name)| Case::new(title, name, ALL)).to_vec();
    cases.push(Case::new("the same with lease and durable handle", "temp-durable", &[1, 8]));
    cases.push(Case::new("the same with a persistent handle", "temp-persistent", ALL).available());
    cases.push(Case::new("open persistently, close", "persistent", ALL).available());
    for (folders, options) in [("a folder each", &["--folder-per-client"][..]), ("one folder", &[])]
    {
        cases.extend(NAMES.map(|(title, name)| {
            let title = format!("three nodes, {folders}: {title}");
            Case::new(&title, name, &[8, 64]).with(options).spread()
        }));
    }
    cases.push(Case::new("QUERY_INFO of an open file", "query", &[1]));
    cases.push(Case::new("list 10,000 files", "list", &[1]).with(&["--files", "10000"]));
    cases.push(Case::new("lease break, until notified", "lease-notice", &[2]).spread());
    cases.push(Case::new("lease break, until opened", "lease-break", &[2]).spread());
    let mut cases: Vec<Case> = cases.into_iter().map(|case| case.with(&["--cmac"])).collect();
    // Each server signs transfers with the algorithm that it prefers.
    for name in ["write", "read"] {
        let case = |how: &str| Case::new(&format!("{name}, {how}"), name, &[1, 8]);
        let available = case("signed, continuously available").available();
        cases.extend([case("signed"), case("encrypted").with(&["--encrypt"]), available]);
    }
    cases
}

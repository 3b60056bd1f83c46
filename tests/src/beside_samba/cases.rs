//! What is compared: one case for each row of the table.

use super::samba::SambaShare;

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
    /// Holdfast's share is continuously available, which is its default.
    pub is_continuously_available: bool,
    /// The peer is a cluster of three Samba servers instead of one.
    pub is_beside_ctdb: bool,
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
            is_beside_ctdb: false,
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

    fn beside_ctdb(&self) -> BenchmarkCase {
        BenchmarkCase {
            is_beside_ctdb: true,
            title: "the same beside CTDB".to_owned(),
            ..self.clone()
        }
    }

    pub fn samba_share(&self) -> SambaShare {
        match self.measurement.as_str() {
            "persistent" | "temp-persistent" => SambaShare::Persistent,
            "write" if self.is_continuously_available => SambaShare::Synced,
            _ => SambaShare::Ordinary,
        }
    }

    pub fn metric(&self) -> MetricKind {
        match self.measurement.as_str() {
            "read" | "write" => MetricKind::Throughput,
            "lease-break" | "lease-notice" => MetricKind::Latency,
            _ => MetricKind::Rate,
        }
    }
}

/// The rows of the whole table. Those of the default share come first.
pub fn all() -> Vec<BenchmarkCase> {
    const ALL: &[u64] = &[1, 8, 64];
    const NAMES: [(&str, &str); 3] =
        [("read attributes", "stat"), ("open, close", "open"), ("create, delete", "temp")];
    let mut cases = Vec::new();
    for (title, name) in
        [("persistent create, delete", "temp-persistent"), ("persistent open, close", "persistent")]
    {
        let case = BenchmarkCase::new(title, name, ALL);
        let on_two_nodes =
            BenchmarkCase::new(&format!("{title}, on two nodes"), name, &[2]).spread();
        cases.extend([case.clone(), case.beside_ctdb(), on_two_nodes]);
    }
    cases.extend(NAMES.map(|(title, name)| BenchmarkCase::new(title, name, ALL)));
    for (title, name) in NAMES {
        let case = BenchmarkCase::new(&format!("three nodes, one directory: {title}"), name, &[9])
            .spread();
        cases.extend([case.clone(), case.beside_ctdb()]);
    }
    cases.push(
        BenchmarkCase::new("list 10,000 files", "list", &[1]).with_options(&["--files", "10000"]),
    );
    cases.push(BenchmarkCase::new("lease break, until opened", "lease-break", &[2]).spread());
    cases.push(transfer("write, signed and synced", "write"));
    let mut cases: Vec<_> = cases.into_iter().map(BenchmarkCase::continuously_available).collect();

    cases.extend(
        NAMES.map(|(title, name)| BenchmarkCase::new(&format!("other share: {title}"), name, ALL)),
    );
    for name in ["write", "read"] {
        cases.push(transfer(&format!("other share: {name}, signed"), name));
        cases.push(
            transfer(&format!("other share: {name}, encrypted"), name).with_options(&["--encrypt"]),
        );
    }
    cases
}

/// The rows of the table whose titles contain one of the texts, each with its repetition beside CTDB.
pub fn with_titles(texts: &[String]) -> Vec<BenchmarkCase> {
    let mut cases = all();
    let mut is_chosen = false;
    cases.retain(|case| {
        if !case.is_beside_ctdb {
            is_chosen = texts.iter().any(|text| case.title.contains(text));
        }
        is_chosen
    });
    cases
}

fn transfer(title: &str, measurement: &str) -> BenchmarkCase {
    BenchmarkCase::new(title, measurement, &[1, 8]).with_options(&["--queue-depth", "8"])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_chosen_row_keeps_its_repetition_beside_ctdb() {
        let chosen = with_titles(&["persistent open".to_owned(), "list".to_owned()]);
        let titles = Vec::from_iter(chosen.into_iter().map(|case| case.title));
        assert_eq!(
            titles,
            [
                "persistent open, close",
                "the same beside CTDB",
                "persistent open, close, on two nodes",
                "list 10,000 files"
            ]
        );
    }
}

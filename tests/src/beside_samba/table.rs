//! The table of a comparison, in Markdown.

use std::fmt;

use super::cases::{BenchmarkCase, MetricKind};

/// The first two lines of the table.
pub fn headings(has_old_program: bool) -> String {
    let mut columns = vec!["clients", "Samba", "Holdfast", "ratio"];
    if has_old_program {
        columns.extend(["old program", "ratio to it"]);
    }
    format!("| measurement | {} |\n|---|{}", columns.join(" | "), "---:|".repeat(columns.len()))
}

/// `None` if a value is missing.
pub fn median(values: impl Iterator<Item = Option<f64>>) -> Option<f64> {
    let mut values = values.collect::<Option<Vec<f64>>>()?;
    values.sort_by(f64::total_cmp);
    values.get(values.len() / 2).copied()
}

/// The figures of one round, in the unit of their [`MetricKind`].
#[derive(Clone, Copy, Debug)]
pub struct RoundMeasurement {
    /// None if Samba does not offer what is measured.
    pub samba: Option<f64>,
    pub holdfast: f64,
    /// None without `--old`.
    pub old: Option<f64>,
}

/// A case with its rounds for each number of clients.
pub struct TableRow<'c> {
    pub case: &'c BenchmarkCase,
    pub rounds: Vec<Vec<RoundMeasurement>>,
}

impl TableRow<'_> {
    /// The median of a value for each number of clients.
    fn cell(
        &self,
        decimals: usize,
        value: impl Fn(&RoundMeasurement) -> Option<f64>,
    ) -> Option<String> {
        let text = |rounds: &Vec<RoundMeasurement>| {
            median(rounds.iter().map(&value)).map(|median| format!("{median:.decimals$}"))
        };
        Some(self.rounds.iter().map(text).collect::<Option<Vec<_>>>()?.join(" / "))
    }

    /// The ratio is that of a round, because other load changes from one round to the next. Above 1, Holdfast is faster
    /// than the peer.
    fn ratio_cell(&self, peer: impl Fn(&RoundMeasurement) -> Option<f64>) -> String {
        let ratio = |round: &RoundMeasurement| match self.case.metric() {
            MetricKind::Latency => Some(peer(round)? / round.holdfast),
            MetricKind::Rate | MetricKind::Throughput => Some(round.holdfast / peer(round)?),
        };
        self.cell(2, ratio).unwrap_or_default()
    }
}

impl fmt::Display for TableRow<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (unit, decimals) = match self.case.metric() {
            MetricKind::Rate => ("1/s", 0),
            MetricKind::Throughput => ("MB/s", 0),
            MetricKind::Latency => ("ms", 2),
        };
        let samba = self.cell(decimals, |round| round.samba).unwrap_or("not offered".to_owned());
        let holdfast = self.cell(decimals, |round| Some(round.holdfast)).unwrap_or_default();
        let ratio = self.ratio_cell(|round| round.samba);
        let clients: Vec<String> = self.case.clients.iter().map(u64::to_string).collect();
        let title = &self.case.title;
        let clients = clients.join(" / ");
        write!(f, "| {title} ({unit}) | {clients} | {samba} | {holdfast} | {ratio} |")?;
        if let Some(old) = self.cell(decimals, |round| round.old) {
            write!(f, " {old} | {} |", self.ratio_cell(|round| round.old))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row(measurement: &str, clients: &[u64], rounds: &[&[(Option<f64>, f64)]]) -> String {
        let round = |&(samba, holdfast): &(Option<f64>, f64)| RoundMeasurement {
            samba,
            holdfast,
            old: None,
        };
        let rounds = rounds.iter().map(|rounds| rounds.iter().map(round).collect()).collect();
        TableRow { case: &BenchmarkCase::new("it", measurement, clients), rounds }.to_string()
    }

    #[test]
    fn a_row_shows_medians_of_figures_and_of_ratios() {
        let three = [(Some(100.0), 50.0), (Some(400.0), 400.0), (Some(200.0), 180.0)];
        let open = row("open", &[1, 8], &[&three, &[(Some(10.0), 30.0)]]);
        assert_eq!(open, "| it (1/s) | 1 / 8 | 200 / 10 | 180 / 30 | 0.90 / 3.00 |");
        let slower = row("lease-break", &[2], &[&[(Some(0.5), 2.0)]]);
        assert_eq!(slower, "| it (ms) | 2 | 0.50 | 2.00 | 0.25 |");
        let alone = row("persistent", &[1], &[&[(None, 500.0)]]);
        assert_eq!(alone, "| it (1/s) | 1 | not offered | 500 |  |");
    }

    #[test]
    fn an_old_program_adds_two_columns() {
        let round = RoundMeasurement { samba: Some(50.0), holdfast: 90.0, old: Some(100.0) };
        let case = BenchmarkCase::new("it", "open", &[1]);
        let row = TableRow { case: &case, rounds: vec![vec![round]] }.to_string();
        assert_eq!(row, "| it (1/s) | 1 | 50 | 90 | 1.80 | 100 | 0.90 |");
        for line in headings(true).lines() {
            assert_eq!(line.matches('|').count(), row.matches('|').count());
        }
    }
}

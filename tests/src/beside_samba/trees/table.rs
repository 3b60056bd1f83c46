//! The table of the work on trees, in Markdown.

use std::time::Duration;

/// What one step has cost on one share.
#[derive(Clone, Copy, Debug)]
pub struct StepCost {
    pub time: Duration,
    /// Log entries for each file and directory. None for Samba.
    pub entries: Option<f64>,
    /// Flushes of the disk's write cache for each file and directory. None if the kernel does not count them.
    pub flushes: Option<f64>,
}

/// The rounds of one step on one of Holdfast's shares, and those of its peers. All have the same order.
pub struct TreeRow<'r> {
    pub title: String,
    pub holdfast: &'r [StepCost],
    pub samba: &'r [StepCost],
    /// Only for the share on which Holdfast makes every change stable. Samba syncs writes and names, or has persistent
    /// handles if the client asks for them.
    pub syncing_samba: Option<&'r [StepCost]>,
    pub old: Option<&'r [StepCost]>,
}

pub fn headings(has_old_program: bool) -> String {
    let mut columns =
        vec!["Samba (s)", "Holdfast (s)", "ratio", "to syncing Samba", "entries", "flushes"];
    columns.extend(has_old_program.then_some("to the old program"));
    format!("| work on a tree | {} |\n|---|{}", columns.join(" | "), "---:|".repeat(columns.len()))
}

impl TreeRow<'_> {
    pub fn to_markdown(&self) -> String {
        let seconds =
            |rounds: &[StepCost]| median_cell(rounds.iter().map(|it| Some(it.time.as_secs_f64())));
        let mut cells = vec![
            self.title.clone(),
            seconds(self.samba),
            seconds(self.holdfast),
            self.ratio_cell(self.samba),
            self.syncing_samba.map(|peer| self.ratio_cell(peer)).unwrap_or_default(),
            median_cell(self.holdfast.iter().map(|cost| cost.entries)),
            median_cell(self.holdfast.iter().map(|cost| cost.flushes)),
        ];
        cells.extend(self.old.map(|old| self.ratio_cell(old)));
        format!("| {} |", cells.join(" | "))
    }

    /// Above 1, Holdfast is faster than the peer.
    fn ratio_cell(&self, peer: &[StepCost]) -> String {
        median_cell(
            peer.iter()
                .zip(self.holdfast)
                .map(|(peer, own)| Some(peer.time.div_duration_f64(own.time))),
        )
    }
}

/// Empty if a value is missing.
fn median_cell(values: impl Iterator<Item = Option<f64>>) -> String {
    let mut values = values.collect::<Option<Vec<f64>>>().unwrap_or_default();
    values.sort_by(f64::total_cmp);
    values.get(values.len() / 2).map(|median| format!("{median:.2}")).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_row_has_medians_under_its_headings() {
        let rounds = |seconds: [u64; 3], entries| {
            seconds.map(|it| StepCost { time: Duration::from_secs(it), entries, flushes: None })
        };
        let row = TreeRow {
            title: "walk".to_owned(),
            holdfast: &rounds([4, 2, 8], Some(0.25)),
            samba: &rounds([1, 2, 4], None),
            syncing_samba: None,
            old: Some(&rounds([8, 4, 16], Some(2.0))),
        };
        assert_eq!(row.to_markdown(), "| walk | 2.00 | 4.00 | 0.50 |  | 0.25 |  | 2.00 |");
        assert!(headings(true).lines().all(|line| line.matches('|').count() == 9));
    }
}

//! How commands print lists: as JSON for programs, as a table on a terminal, and otherwise as the
//! lines that scripts read.

use std::io::{self, IsTerminal};

use clap::Args;
use holdfast_system::input::printable;
use serde_json::Value;

use crate::json;

/// Headings of a table, each with a function that returns the cell of an item.
pub type TableColumns<'c, T> = &'c [(&'static str, fn(&T) -> String)];

/// How to print a list.
#[derive(Args)]
pub struct ListFormat {
    /// Print JSON, for programs
    #[arg(long)]
    json: bool,
}

impl ListFormat {
    /// True if the output is for programs. Nothing else may then be printed.
    pub fn is_json(&self) -> bool {
        self.json
    }

    /// Prints a list. `line` returns an item as scripts read it, without a line break.
    pub fn print<T>(
        &self,
        items: &[T],
        to_json: impl Fn(&T) -> Value,
        columns: TableColumns<'_, T>,
        line: impl Fn(&T) -> String,
    ) {
        if self.json {
            json::print(&json::array(items, to_json));
        } else if io::stdout().is_terminal() {
            print!("{}", format_table(items, columns, Headings::Shown));
        } else {
            items.iter().for_each(|item| println!("{}", printable(&line(item))));
        }
    }

    /// Like [`ListFormat::print`], with lines that consist of the columns.
    pub fn print_columns<T>(
        &self,
        items: &[T],
        to_json: impl Fn(&T) -> Value,
        columns: TableColumns<'_, T>,
    ) {
        let line =
            |item: &T| columns.iter().map(|(_, cell)| cell(item)).collect::<Vec<_>>().join("  ");
        self.print(items, to_json, columns, line);
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Headings {
    Shown,
    Omitted,
}

/// A table with aligned columns. Empty cells contain a hyphen. Empty if there are no items.
pub fn format_table<T>(items: &[T], columns: TableColumns<'_, T>, headings: Headings) -> String {
    if items.is_empty() {
        return String::new();
    }
    let mut rows: Vec<Vec<String>> = Vec::new();
    if headings == Headings::Shown {
        rows.push(columns.iter().map(|(heading, _)| (*heading).to_owned()).collect());
    }
    let cells = |item| columns.iter().map(|(_, cell)| printable(&cell(item))).collect();
    rows.extend(items.iter().map(cells));
    for cell in rows.iter_mut().flatten().filter(|cell| cell.is_empty()) {
        cell.push('-');
    }
    let width =
        |column: usize| rows.iter().map(|row| row[column].chars().count()).max().unwrap_or(0);
    let widths: Vec<usize> = (0..columns.len()).map(width).collect();
    let mut text = String::new();
    for row in &rows {
        let cells = row.iter().zip(&widths).map(|(cell, &width)| format!("{cell:<width$}"));
        text += cells.collect::<Vec<_>>().join("  ").trim_end();
        text.push('\n');
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_are_aligned_below_their_headings() {
        let columns: TableColumns<'_, (u64, &str)> =
            &[("NODE", |item| item.0.to_string()), ("NAME", |item| item.1.to_owned())];
        assert_eq!(
            format_table(&[(1, "files"), (12, "")], columns, Headings::Shown),
            "NODE  NAME\n1     files\n12    -\n"
        );
        assert_eq!(format_table(&[], columns, Headings::Shown), "");
        assert_eq!(
            format_table(&[(1, "a\u{1b}[31m\n")], columns, Headings::Shown).lines().nth(1),
            Some("1     a\u{fffd}[31m\u{fffd}")
        );
    }
}

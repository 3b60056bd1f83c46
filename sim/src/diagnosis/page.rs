//! Writes the diagnosis as one HTML page without scripts, fonts or links to other files.

use std::fmt::Write as _;
use std::time::Duration;

use super::report::DiagnosisReport;

const STYLE: &str = include_str!("page.css");

/// Duration of the last part of a run, which is drawn a second time on a larger scale.
const CLOSE_UP: Duration = Duration::from_secs(4);

const LEGEND: [(&str, &str); 6] = [
    ("lane n1", "up"),
    ("leads", "believes that it leads"),
    ("cut", "cut off from another node"),
    ("frozen", "frozen"),
    ("fenced", "fenced"),
    ("down", "no process"),
];

/// Escapes a text for HTML and SVG.
pub fn escaped(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('"', "&quot;")
}

impl DiagnosisReport {
    /// The diagnosis as an HTML page.
    pub fn to_html(&self) -> String {
        let headline = escaped(&self.headline());
        let run_summary = escaped(&self.run_summary());
        let (title, details) = headline.split_once(": ").unwrap_or((&headline, ""));
        let mut page = format!(
            r#"<!doctype html>
<html lang="en">
<head>
<meta charset="utf-8">
<meta name="viewport" content="width=device-width">
<title>Seed {}: {title}</title>
<style>
{STYLE}</style>
</head>
<body>
{PATTERNS}<h1>{title}</h1>
<p class="what">{details}</p>
<p>{run_summary}</p>
"#,
            self.plan.seed
        );
        let after = self.end + Duration::from_millis(100);
        if self.end > CLOSE_UP * 2 && !self.report.violation.is_empty() {
            page += "<h2>The end</h2>\n";
            page += &self.picture(self.end - CLOSE_UP, after);
            page += "<h2>The whole run</h2>\n";
        }
        page += &self.picture(Duration::ZERO, after);
        page += &legend();
        page += "<h2>What happened</h2>\n<table>\n";
        for line in &self.lines {
            let at = line.at.as_secs_f64();
            let description = escaped(&line.description);
            // Writing to a string cannot fail.
            let _ = writeln!(page, "<tr><td>{at:.3} s<td>{}<td>{description}", line.actor);
        }
        page += "</table>\n";
        if self.omitted_lines > 0 {
            let _ = writeln!(page, "<p>{} more lines are left out.</p>", self.omitted_lines);
        }
        let _ = write!(
            page,
            "<h2>Run it again</h2>\n<p>Keep this as a file, and run <code>holdfast-sim run --plan FILE</code>:</p>\n\
             <details><summary>the plan</summary><pre>{}</pre></details>\n</body>\n</html>\n",
            escaped(&self.plan.to_toml())
        );
        page
    }
}

/// Patterns that the classes of the picture refer to.
const PATTERNS: &str = r#"<svg width="0" height="0" aria-hidden="true" style="position:absolute;width:0;height:0"><defs>
<pattern id="frozen" width="6" height="6" patternUnits="userSpaceOnUse"><path d="M3 0v6" class="hatch"/></pattern>
<pattern id="cut" width="8" height="8" patternUnits="userSpaceOnUse"><path d="M0 8L8 0" class="hatch"/></pattern>
<pattern id="fenced" width="8" height="8" patternUnits="userSpaceOnUse"><path d="M0 8L8 0M0 0L8 8" class="hatch"/></pattern>
</defs></svg>
"#;

fn legend() -> String {
    let entry = |(class, description): &(&str, &str)| {
        let lane = r#"<rect class="lane n1" width="26" height="14"/>"#;
        let shape = match *class {
            "leads" => format!(r#"{lane}<line class="leads" x1="0" x2="26" y1="14" y2="14"/>"#),
            "down" => r#"<rect class="down" x="1" y="1" width="24" height="12"/>"#.to_owned(),
            class => format!(r#"{lane}<rect class="{class}" width="26" height="14"/>"#),
        };
        format!(r#"<span><svg class="key" viewBox="0 0 26 16">{shape}</svg> {description}</span>"#)
    };
    let entries: Vec<String> = LEGEND.iter().map(entry).collect();
    format!(
        "<p class=\"legend\">{} A client has the colour and the number of the node that it uses. \
         Point at anything to read what it is.</p>\n",
        entries.join("\n")
    )
}

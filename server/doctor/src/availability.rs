//! Whether shares on a volume may be continuously available, according to the log.

use super::finding::DoctorFinding;

/// Evaluates a volume. `unfit` is the log's reason against the volume, if there is one. `shares`
/// are those that are to be continuously available.
pub fn evaluate(volume: u64, unfit: Option<&str>, shares: &[&str]) -> DoctorFinding {
    let figure = match shares {
        [] => "no share needs it".to_owned(),
        shares => format!("shares that need it: {}", shares.join(", ")),
    };
    let finding = DoctorFinding::ok(format!("volume {volume}: availability"), figure);
    match unfit {
        None => finding,
        Some(why) => finding.fail(
            format!(
                "the volume failed an examination ({why}): clients get no new persistent handles \
                 on it, and no continuously available share can be added"
            ),
            "repair what failed, then run this again while every node of the cluster is up",
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::super::finding::Severity;
    use super::*;

    #[test]
    fn the_recorded_verdict_of_a_volume_is_reported() {
        let good = evaluate(1, None, &["demo", "films"]);
        assert_eq!(
            (good.level, good.figure.as_str()),
            (Severity::Ok, "shares that need it: demo, films")
        );
        let bad = evaluate(1, Some("data: stale"), &[]);
        assert_eq!(bad.level, Severity::Fail);
        assert!(bad.reason.contains("data: stale"), "{bad:?}");
    }
}

//! Result of a check: one line for an operator.

/// How serious a finding is.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Severity {
    /// Everything is in order.
    Ok,
    /// The system works, but an operator should look at this.
    Warn,
    /// The check could not be carried out, which is no pass.
    Unknown,
    /// Promises to clients cannot be kept.
    Fail,
}

/// Result of one check.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DoctorFinding {
    /// What was checked, such as "log: sync" or "volume 1: size".
    pub check: String,
    pub level: Severity,
    /// What was measured.
    pub figure: String,
    /// Why it is not [`Severity::Ok`], or what to know about it although it is. May be empty.
    pub reason: String,
    /// What to do about it; empty if there is nothing to do.
    pub remedy: String,
}

impl DoctorFinding {
    /// A check that has passed.
    pub fn ok(check: impl Into<String>, figure: impl Into<String>) -> DoctorFinding {
        DoctorFinding {
            check: check.into(),
            level: Severity::Ok,
            figure: figure.into(),
            reason: String::new(),
            remedy: String::new(),
        }
    }

    /// Adds a remark that is no fault.
    #[must_use]
    pub fn note(self, reason: impl Into<String>) -> DoctorFinding {
        DoctorFinding { reason: reason.into(), ..self }
    }

    /// Turns the finding into a warning.
    #[must_use]
    pub fn warn(self, reason: impl Into<String>, remedy: impl Into<String>) -> DoctorFinding {
        DoctorFinding {
            level: Severity::Warn,
            reason: reason.into(),
            remedy: remedy.into(),
            ..self
        }
    }

    /// Marks the check as not carried out.
    #[must_use]
    pub fn unknown(self, reason: impl Into<String>, remedy: impl Into<String>) -> DoctorFinding {
        DoctorFinding {
            level: Severity::Unknown,
            reason: reason.into(),
            remedy: remedy.into(),
            ..self
        }
    }

    /// Turns the finding into a failure.
    #[must_use]
    pub fn fail(self, reason: impl Into<String>, remedy: impl Into<String>) -> DoctorFinding {
        DoctorFinding {
            level: Severity::Fail,
            reason: reason.into(),
            remedy: remedy.into(),
            ..self
        }
    }
}

/// The worst level of all findings.
pub fn worst_severity(findings: &[DoctorFinding]) -> Severity {
    findings.iter().map(|finding| finding.level).max().unwrap_or(Severity::Ok)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_worst_finding_is_the_verdict() {
        let good = DoctorFinding::ok("a", "1");
        assert_eq!(worst_severity(&[]), Severity::Ok);
        assert_eq!(worst_severity(&[good.clone(), good.clone().warn("b", "c")]), Severity::Warn);
        assert_eq!(
            worst_severity(&[good.clone().fail("b", "c"), good.warn("b", "c")]),
            Severity::Fail
        );
    }
}

//! Warns of shares that lead to the same files, but protect them differently.

use holdfast_admin::AdminClient;
use holdfast_admin::overlaps::REMEDY;
use holdfast_doctor::DoctorFinding;

/// Prints the overlaps of `share`, or of all shares, to standard error. The command that has changed them has succeeded, so this
/// never fails.
pub async fn warn(client: &mut AdminClient, share: Option<&str>) {
    match client.overlaps(share).await {
        Ok(overlaps) if overlaps.is_empty() => {}
        Ok(overlaps) => {
            overlaps.iter().for_each(|overlap| eprintln!("warning: {overlap}"));
            eprintln!("To end this warning, {REMEDY}.");
        }
        Err(error) => eprintln!("warning: cannot test whether shares overlap: {error}"),
    }
}

/// A warning for each overlap.
pub async fn examine(client: &mut AdminClient) -> Vec<DoctorFinding> {
    let finding = |figure| DoctorFinding::ok("shares: overlap", figure);
    match client.overlaps(None).await {
        Ok(overlaps) => {
            let warning = |overlap| finding("different protection").warn(overlap, REMEDY);
            overlaps.into_iter().map(warning).collect()
        }
        Err(error) => vec![finding("not examined").unknown(error.to_string(), "run this again")],
    }
}

//! The output: a table row as soon as each result is known, or one JSON object at the end.

use std::time::Duration;

use holdfast_client::ShareSession;
use holdfast_proto::crypto::{Cipher, SigningAlgorithm};
use holdfast_proto::msg::tree_connect::ShareCapabilities;
use holdfast_proto::types::Dialect;
use holdfast_system::size::format_bytes;
use holdfast_terminal::json;
use serde_json::{Value, json};

use super::measurement::{
    BenchContext, Measurement, MeasurementError, MeasurementFigures, MeasurementResult,
};

/// The headings above [`format_row`].
pub const HEADINGS: &str = "MEASUREMENT             RATE      MEDIAN        99 %";

/// Describes what is measured.
pub fn format_header(bench: &BenchContext, logon: &ShareSession) -> String {
    let servers: Vec<String> = bench.servers.iter().map(ToString::to_string).collect();
    let protection = match cipher_name(logon) {
        Some(cipher) => format!("encrypted with {cipher}"),
        None => format!("signed with {}", signing_name(logon)),
    };
    let kind = match is_continuously_available(logon) {
        true => "continuously available",
        false => "not continuously available",
    };
    let directories = if bench.directory.per_client { " with a directory each" } else { "" };
    format!(
        "Server    {}\nProtocol  SMB {}, {protection}\nShare     {}, {kind}\n\
         Load      {} clients{directories}, {} s for each measurement\n\
         Sizes     {} for each read and write, {} files in the directory that is listed\n",
        servers.join(", "),
        dialect_name(logon),
        bench.account.share,
        bench.client_count,
        bench.duration.as_secs_f64(),
        format_bytes(bench.io_size.into()),
        bench.file_count,
    )
}

/// A measurement as a line of the table.
pub fn format_row(measurement: Measurement, measured: &MeasurementResult) -> String {
    let name = measurement.name();
    match measured {
        Ok(figures) => {
            let rate = match bytes_per_second(figures).filter(|_| measurement != Measurement::Disk)
            {
                Some(rate) => format!("{} MB/s", format_number(rate / 1e6)),
                None => format!("{}/s", format_number(operations_per_second(figures))),
            };
            let [median, p99] = [50, 99].map(|percent| figures.load.latencies.percentile(percent));
            format!("{name:<15}{rate:>13}{:>12}{:>12}", format_millis(median), format_millis(p99))
        }
        Err(MeasurementError::NotOffered(reason)) => format!("{name:<15}  not offered: {reason}"),
        Err(MeasurementError::Failed(reason) | MeasurementError::Unreachable(reason)) => {
            format!("{name:<15}  failed: {reason}")
        }
    }
}

/// A number with three digits, or more if it is large.
fn format_number(number: f64) -> String {
    let decimals = match number {
        0.0..10.0 => 2,
        10.0..100.0 => 1,
        _ => 0,
    };
    format!("{number:.decimals$}")
}

fn format_millis(latency: Duration) -> String {
    format!("{} ms", format_number(latency.as_secs_f64() * 1e3))
}

fn operations_per_second(figures: &MeasurementFigures) -> f64 {
    figures.load.latencies.count() as f64 / figures.load.elapsed.as_secs_f64()
}

fn bytes_per_second(figures: &MeasurementFigures) -> Option<f64> {
    figures.io_size.map(|size| operations_per_second(figures) * f64::from(size))
}

/// Everything as one JSON object.
pub fn report_json(
    bench: &BenchContext,
    logon: &ShareSession,
    results: &[(Measurement, MeasurementResult)],
) -> Value {
    let servers: Vec<String> = bench.servers.iter().map(ToString::to_string).collect();
    let is_signed = !logon.is_encrypted;
    json!({
        "servers": servers,
        "share": bench.account.share,
        "dialect": dialect_name(logon),
        "signing": is_signed.then(|| signing_name(logon)),
        "cipher": cipher_name(logon),
        "continuously_available": is_continuously_available(logon),
        "clients": bench.client_count,
        "folder_per_client": bench.directory.per_client,
        "seconds": bench.duration.as_secs_f64(),
        "size": bench.io_size,
        "files": bench.file_count,
        "measurements": json::array(results, measurement_json),
    })
}

/// A measurement as JSON. Every record has all fields; those without a value are null.
fn measurement_json((measurement, measured): &(Measurement, MeasurementResult)) -> Value {
    let (state, reason) = match measured {
        Ok(_) => ("measured", ""),
        Err(MeasurementError::NotOffered(reason)) => ("not offered", reason.as_str()),
        Err(MeasurementError::Failed(reason) | MeasurementError::Unreachable(reason)) => {
            ("failed", reason.as_str())
        }
    };
    let figures = measured.as_ref().ok();

    let micros = |percent| {
        let latency = figures.map(|figures| figures.load.latencies.percentile(percent));
        latency.map(|latency| latency.as_secs_f64() * 1e6)
    };
    json!({
        "name": measurement.name(),
        "state": state,
        "reason": reason,
        "operations": figures.map(|figures| figures.load.latencies.count()),
        "operations_per_second": figures.map(operations_per_second),
        "bytes_per_second": figures.and_then(bytes_per_second),
        "median_microseconds": micros(50),
        "p99_microseconds": micros(99),
    })
}

fn is_continuously_available(logon: &ShareSession) -> bool {
    logon.share.capabilities.contains(ShareCapabilities::CONTINUOUS_AVAILABILITY)
}

fn dialect_name(logon: &ShareSession) -> String {
    match logon.server.dialect {
        Dialect::SMB_3_0 => "3.0".to_owned(),
        Dialect::SMB_3_0_2 => "3.0.2".to_owned(),
        Dialect::SMB_3_1_1 => "3.1.1".to_owned(),
        other => other.to_string(),
    }
}

fn signing_name(logon: &ShareSession) -> &'static str {
    match logon.server.signing {
        SigningAlgorithm::HmacSha256 => "HMAC-SHA256",
        SigningAlgorithm::AesCmac => "AES-CMAC",
        SigningAlgorithm::AesGmac => "AES-GMAC",
    }
}

/// The cipher, if messages are encrypted.
fn cipher_name(logon: &ShareSession) -> Option<&'static str> {
    let cipher = logon.server.cipher.filter(|_| logon.is_encrypted)?;
    Some(match cipher {
        Cipher::Aes128Ccm => "AES-128-CCM",
        Cipher::Aes128Gcm => "AES-128-GCM",
        Cipher::Aes256Ccm => "AES-256-CCM",
        Cipher::Aes256Gcm => "AES-256-GCM",
    })
}

#[cfg(test)]
mod tests {
    use super::super::latencies::LatencyHistogram;
    use super::super::load::LoadResult;
    use super::*;

    fn figures(io_size: Option<u32>) -> MeasurementResult {
        let mut latencies = LatencyHistogram::default();
        (0..100).for_each(|_| latencies.record(Duration::from_millis(20)));
        Ok(MeasurementFigures {
            load: LoadResult { latencies, elapsed: Duration::from_secs(2) },
            io_size,
        })
    }

    #[test]
    fn figures_stand_below_their_headings() {
        let written = format_row(Measurement::Write, &figures(Some(1 << 20)));
        assert_eq!(written, "write              52.4 MB/s     20.0 ms     20.0 ms");
        let opened = format_row(Measurement::LeaseBreak, &figures(None));
        assert_eq!(opened, "lease-break           50.0/s     20.0 ms     20.0 ms");
        assert!([written, opened].iter().all(|line| line.len() == HEADINGS.len()));
        let reason = "the share is not continuously available".to_owned();
        let missing =
            format_row(Measurement::Persistent, &Err(MeasurementError::NotOffered(reason)));
        assert_eq!(
            missing,
            "persistent       not offered: the share is not continuously available"
        );
    }

    #[test]
    fn every_record_has_all_fields() {
        let measured = json::to_string(&measurement_json(&(Measurement::Open, figures(None))));
        let expected = "{\"name\": \"open\", \"state\": \"measured\", \"reason\": \"\", \"operations\": 100, \
                        \"operations_per_second\": 50.000, \"bytes_per_second\": null, ";
        assert!(measured.starts_with(expected), "{measured}");
        let failed =
            measurement_json(&(Measurement::Open, Err(MeasurementError::Failed("x".to_owned()))));
        assert!(json::to_string(&failed).ends_with(
            "\"failed\", \"reason\": \"x\", \"operations\": null, \"operations_per_second\": null, \
             \"bytes_per_second\": null, \"median_microseconds\": null, \"p99_microseconds\": null}"
        ));
    }
}

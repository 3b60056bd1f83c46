//! What the command prints: lines for people as soon as a figure is known, or one JSON object in the end.

use std::time::Duration;

use holdfast_cli::json::Json;
use holdfast_client::LoggedOn;
use holdfast_proto::crypto::{Cipher, SigningAlgorithm};
use holdfast_proto::msg::tree_connect::ShareCapabilities;
use holdfast_proto::types::Dialect;

use super::measurement::{Bench, Figures, Measured, Measurement, NoFigures};

/// The headings above [`line`].
pub const HEADINGS: &str = "MEASUREMENT             RATE      MEDIAN        99 %";

/// Describes what is measured.
pub fn introduction(bench: &Bench, logon: &LoggedOn) -> String {
    let servers: Vec<String> = bench.servers.iter().map(ToString::to_string).collect();
    let protection = match cipher(logon) {
        Some(cipher) => format!("encrypted with {cipher}"),
        None => format!("signed with {}", signing(logon)),
    };
    let kind = match is_available(logon) {
        true => "continuously available",
        false => "not continuously available",
    };
    let folders = if bench.folder.per_client { " with a folder each" } else { "" };
    format!(
        "Server    {}\nProtocol  SMB {}, {protection}\nShare     {}, {kind}\n\
         Load      {} clients{folders}, {} s for each measurement\n\
         Sizes     {} for each read and write, {} files in the directory that is listed\n",
        servers.join(", "),
        dialect(logon),
        bench.account.share,
        bench.clients,
        bench.duration.as_secs_f64(),
        bytes(bench.size),
        bench.files,
    )
}

fn bytes(size: u32) -> String {
    match size {
        _ if size.is_multiple_of(1 << 20) => format!("{} MiB", size >> 20),
        _ if size.is_multiple_of(1 << 10) => format!("{} KiB", size >> 10),
        _ => format!("{size} bytes"),
    }
}

/// A measurement as a line of the table.
pub fn line(measurement: Measurement, measured: &Measured) -> String {
    let name = measurement.name();
    match measured {
        Ok(figures) => {
            let rate = match bytes_per_second(figures) {
                Some(rate) => format!("{} MB/s", short(rate / 1e6)),
                None => format!("{}/s", short(per_second(figures))),
            };
            let [median, high] = [50, 99].map(|percent| figures.load.latencies.percentile(percent));
            format!("{name:<15}{rate:>13}{:>12}{:>12}", millis(median), millis(high))
        }
        Err(NoFigures::NotOffered(reason)) => format!("{name:<15}  not offered: {reason}"),
        Err(NoFigures::Failed(reason) | NoFigures::Unreachable(reason)) => {
            format!("{name:<15}  failed: {reason}")
        }
    }
}

/// A number with three digits, or more if it is large.
fn short(number: f64) -> String {
    let decimals = match number {
        0.0..10.0 => 2,
        10.0..100.0 => 1,
        _ => 0,
    };
    format!("{number:.decimals$}")
}

fn millis(latency: Duration) -> String {
    format!("{} ms", short(latency.as_secs_f64() * 1e3))
}

fn per_second(figures: &Figures) -> f64 {
    figures.load.latencies.count() as f64 / figures.load.elapsed.as_secs_f64()
}

fn bytes_per_second(figures: &Figures) -> Option<f64> {
    figures.size.map(|size| per_second(figures) * f64::from(size))
}

/// Everything as one JSON object.
pub fn json(bench: &Bench, logon: &LoggedOn, results: &[(Measurement, Measured)]) -> Json {
    let text = |text: Option<String>| text.map_or(Json::Null, |text| text.as_str().into());
    let servers = bench.servers.iter().map(|server| server.to_string().as_str().into()).collect();
    let is_signed = !logon.is_encrypted;
    Json::Record(vec![
        ("servers", Json::List(servers)),
        ("share", bench.account.share.as_str().into()),
        ("dialect", dialect(logon).as_str().into()),
        ("signing", text(is_signed.then(|| signing(logon).to_owned()))),
        ("cipher", text(cipher(logon).map(str::to_owned))),
        ("continuously_available", is_available(logon).into()),
        ("clients", (bench.clients as u64).into()),
        ("folder_per_client", bench.folder.per_client.into()),
        ("seconds", Json::Decimal(bench.duration.as_secs_f64())),
        ("size", bench.size.into()),
        ("files", (bench.files as u64).into()),
        ("measurements", Json::List(results.iter().map(record).collect())),
    ])
}

/// A measurement as JSON. Every record has all fields; those without a value are null.
fn record((measurement, measured): &(Measurement, Measured)) -> Json {
    let (state, reason) = match measured {
        Ok(_) => ("measured", ""),
        Err(NoFigures::NotOffered(reason)) => ("not offered", reason.as_str()),
        Err(NoFigures::Failed(reason) | NoFigures::Unreachable(reason)) => {
            ("failed", reason.as_str())
        }
    };
    let figures = measured.as_ref().ok();
    let decimal = |value: Option<f64>| value.map_or(Json::Null, Json::Decimal);
    let micros = |percent| {
        let latency = figures.map(|figures| figures.load.latencies.percentile(percent));
        decimal(latency.map(|latency| latency.as_secs_f64() * 1e6))
    };
    Json::Record(vec![
        ("name", measurement.name().as_str().into()),
        ("state", state.into()),
        ("reason", reason.into()),
        ("operations_per_second", decimal(figures.map(per_second))),
        ("bytes_per_second", decimal(figures.and_then(bytes_per_second))),
        ("median_microseconds", micros(50)),
        ("p99_microseconds", micros(99)),
    ])
}

fn is_available(logon: &LoggedOn) -> bool {
    logon.share.capabilities.contains(ShareCapabilities::CONTINUOUS_AVAILABILITY)
}

fn dialect(logon: &LoggedOn) -> String {
    match logon.server.dialect {
        Dialect::SMB_3_0 => "3.0".to_owned(),
        Dialect::SMB_3_0_2 => "3.0.2".to_owned(),
        Dialect::SMB_3_1_1 => "3.1.1".to_owned(),
        other => other.to_string(),
    }
}

fn signing(logon: &LoggedOn) -> &'static str {
    match logon.server.signing {
        SigningAlgorithm::HmacSha256 => "HMAC-SHA256",
        SigningAlgorithm::AesCmac => "AES-CMAC",
        SigningAlgorithm::AesGmac => "AES-GMAC",
    }
}

/// The cipher, if messages are encrypted.
fn cipher(logon: &LoggedOn) -> Option<&'static str> {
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
    use super::super::latencies::Latencies;
    use super::super::load::Load;
    use super::*;

    fn figures(size: Option<u32>) -> Measured {
        let mut latencies = Latencies::default();
        (0..100).for_each(|_| latencies.add(Duration::from_millis(20)));
        Ok(Figures { load: Load { latencies, elapsed: Duration::from_secs(2) }, size })
    }

    #[test]
    fn figures_stand_below_their_headings() {
        let written = line(Measurement::Write, &figures(Some(1 << 20)));
        assert_eq!(written, "write              52.4 MB/s     20.1 ms     20.1 ms");
        let opened = line(Measurement::LeaseBreak, &figures(None));
        assert_eq!(opened, "lease-break           50.0/s     20.1 ms     20.1 ms");
        assert!([written, opened].iter().all(|line| line.len() == HEADINGS.len()));
        let reason = "the share is not continuously available".to_owned();
        let missing = line(Measurement::Persistent, &Err(NoFigures::NotOffered(reason)));
        assert_eq!(
            missing,
            "persistent       not offered: the share is not continuously available"
        );
    }

    #[test]
    fn every_record_has_all_fields() {
        let measured = record(&(Measurement::Open, figures(None))).to_string();
        let expected = "{\"name\": \"open\", \"state\": \"measured\", \"reason\": \"\", \
                        \"operations_per_second\": 50.000, \"bytes_per_second\": null, ";
        assert!(measured.starts_with(expected), "{measured}");
        let failed = record(&(Measurement::Open, Err(NoFigures::Failed("x".to_owned()))));
        assert!(failed.to_string().ends_with(
            "\"failed\", \"reason\": \"x\", \"operations_per_second\": null, \
             \"bytes_per_second\": null, \"median_microseconds\": null, \"p99_microseconds\": null}"
        ));
    }
}

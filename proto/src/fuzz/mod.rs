//! Fuzz targets: one function for each family of decoders, which accepts any bytes. They are built
//! only for fuzzing and for tests. The ordinary tests run the same functions with mutated goldens.
//!
//! A target must not panic. A decoded value must survive encoding and decoding.

mod auth;
mod frames;
mod fsctl;
mod info;
mod messages;
mod rpc;
mod security;
#[cfg(test)]
mod tests;

/// One family of decoders.
pub struct Target {
    /// The name of the fuzz target.
    pub name: &'static str,
    /// Decodes any bytes.
    pub run: fn(&[u8]),
    /// The directories of `testdata`, by prefix or suffix, whose goldens are good seeds.
    pub seeds: &'static [&'static str],
}

/// All fuzz targets.
pub const TARGETS: &[Target] = &[
    Target { name: "requests", run: messages::requests, seeds: &["_request", "_acknowledgment"] },
    Target { name: "responses", run: messages::responses, seeds: &["_response"] },
    Target { name: "frames", run: frames::frames, seeds: &["frame_", "_request"] },
    Target { name: "fsctl", run: fsctl::payloads, seeds: &["fsctl_"] },
    Target { name: "auth", run: auth::tokens, seeds: &["auth_"] },
    Target { name: "info", run: info::classes, seeds: &["info_"] },
    Target { name: "security", run: security::descriptors, seeds: &["security_"] },
    Target { name: "rpc", run: rpc::packets, seeds: &["rpc_"] },
    Target { name: "witness", run: rpc::calls, seeds: &["witness_"] },
];

/// Runs the target with this name.
pub fn run(name: &str, bytes: &[u8]) {
    if let Some(target) = TARGETS.iter().find(|target| target.name == name) {
        (target.run)(bytes);
    }
}

//! What it costs to sign, encrypt and decrypt a message, for each algorithm.
//!
//! `cargo bench -p holdfast-proto --bench protection` prints the best of several rounds.

#![allow(clippy::disallowed_methods, reason = "it measures real time")]

use std::hint::black_box;
use std::time::Instant;

use holdfast_proto::crypto::{
    Cipher, EncryptionKey, Key128, Key256, Sender, SigningAlgorithm, SigningInput, SigningKey,
    sign_batch,
};

/// Lengths of the payload in bytes.
const LENGTHS: [usize; 4] = [64, 4 << 10, 64 << 10, 1 << 20];
const ROUNDS: usize = 20;
/// Number of bytes that a round processes.
const ROUND_BYTES: usize = 8 << 20;

/// Prints the best time of `operation`, which processes `length` bytes.
fn measure(name: &str, length: usize, mut operation: impl FnMut()) {
    let repeats = (ROUND_BYTES / length).min(20_000);
    let mut best = f64::INFINITY;
    for _ in 0..ROUNDS {
        let start = Instant::now();
        for _ in 0..repeats {
            operation();
        }
        best = best.min(start.elapsed().as_nanos() as f64 / repeats as f64);
    }
    println!("{name:<20} {length:>8} B {best:>10.0} ns {:>6.2} GB/s", length as f64 / best);
}

fn measure_cmac_batches() {
    let key = SigningKey::new(SigningAlgorithm::AesCmac, &Key128::new([7; 16]));
    for count in [1, 2, 4, 8] {
        let data = vec![0x5A; count << 20];
        let input = |data| SigningInput {
            key: &key,
            sender: Sender::Server,
            header: &[1; 64],
            body: &[],
            data,
        };
        let inputs: Vec<_> = data.chunks(1 << 20).map(input).collect();
        measure(&format!("AesCmac, {count} at once"), data.len(), || {
            black_box(sign_batch(&inputs));
        });
    }
}

fn main() {
    for algorithm in
        [SigningAlgorithm::HmacSha256, SigningAlgorithm::AesCmac, SigningAlgorithm::AesGmac]
    {
        let key = SigningKey::new(algorithm, &Key128::new([7; 16]));
        for length in LENGTHS {
            let payload = vec![0x5A; length];
            measure(&format!("{algorithm:?}"), length, || {
                black_box(key.sign(Sender::Server, &[1; 64], &[black_box(&payload)]));
            });
        }
    }
    measure_cmac_batches();
    let associated = [3; 32];
    for cipher in [Cipher::Aes128Gcm, Cipher::Aes256Gcm, Cipher::Aes128Ccm, Cipher::Aes256Ccm] {
        let key = EncryptionKey::new(cipher, &Key256::new([7; 32]));
        for length in LENGTHS {
            let mut data = vec![0x5A; length];
            measure(&format!("{cipher:?} encrypt"), length, || {
                black_box(key.seal(&associated, &mut data));
            });
            let tag = key.seal(&associated, &mut data);
            let sealed = data.clone();
            measure(&format!("{cipher:?} decrypt"), length, || {
                data.copy_from_slice(&sealed);
                key.open(&associated, &mut data, &tag).expect("it was encrypted with this key");
            });
        }
    }
}

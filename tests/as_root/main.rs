//! The tests of the runners that need root.

#![allow(clippy::disallowed_methods, reason = "it waits for real processes")]

mod layer;
mod network;
mod trial;

use std::fs::File;
use std::process::ExitCode;

use libtest_mimic::Arguments;
use trial::trial;

fn main() -> ExitCode {
    let is_root = rustix::process::geteuid().is_root();
    let can_mount = is_root && File::open("/dev/fuse").is_ok();
    let trials = vec![
        trial(layer::the_layer_passes_file_operations_on, can_mount),
        trial(layer::held_writes_of_a_fenced_node_are_refused_and_other_nodes_continue, can_mount),
        trial(layer::a_power_cut_leaves_what_was_synced, can_mount),
        trial(layer::a_socket_and_a_lock_work_beneath_a_layer, can_mount),
        trial(layer::a_lock_of_one_node_blocks_the_others, can_mount),
        trial(network::a_path_is_cut_and_restored_without_remains, is_root),
    ];
    libtest_mimic::run(&Arguments::from_args(), trials).exit_code()
}

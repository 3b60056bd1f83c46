//! Ends a command quietly when the program that reads its output has ended.

use std::{panic, process};

/// Exit status that a shell reports for a program that SIGPIPE has ended.
const SIGPIPE_EXIT_STATUS: i32 = 128 + 13;

/// Makes this program exit quietly when the reader of its output, such as `head`, has gone and printing panics. Only
/// for commands that have nothing else to do, not for a node.
pub fn exit_on_broken_pipe() {
    let previous_hook = panic::take_hook();
    panic::set_hook(Box::new(move |panic| {
        let message = panic.payload_as_str().unwrap_or_default();
        if message.starts_with("failed printing to stdout") && message.contains("Broken pipe") {
            #[expect(clippy::disallowed_methods, reason = "main is what panics")]
            process::exit(SIGPIPE_EXIT_STATUS);
        }
        previous_hook(panic);
    }));
}

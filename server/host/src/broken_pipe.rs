//! Ends a command quietly when the program that reads its output has ended.

use std::{panic, process};

/// Exit status that a shell reports for a program that SIGPIPE has ended.
const PIPE_CLOSED: i32 = 128 + 13;

/// Lets this program end quietly once the reader of its output has gone, as `head` does: printing
/// panics then. Only for commands that have nothing else to do, so not for a node.
pub fn end_with_the_reader() {
    let before = panic::take_hook();
    panic::set_hook(Box::new(move |panic| {
        let said = panic.payload_as_str().unwrap_or_default();
        if said.starts_with("failed printing to stdout") && said.contains("Broken pipe") {
            #[expect(clippy::disallowed_methods, reason = "main is what panics")]
            process::exit(PIPE_CLOSED);
        }
        before(panic);
    }));
}

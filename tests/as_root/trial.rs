//! Turns a function into a test that is reported as ignored where it cannot run.

use std::any::type_name_of_val;

use libtest_mimic::Trial;

/// The built-in harness would report a test that cannot run as passed.
pub fn trial(test: impl Fn() + Send + 'static, can_run: bool) -> Trial {
    let name = type_name_of_val(&test).split_once("::").unwrap().1;
    let run = move || {
        test();
        Ok(())
    };
    Trial::test(name, run).with_ignored_flag(!can_run)
}

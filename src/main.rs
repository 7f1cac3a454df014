//! Parses the command line and runs it; nothing else.

use std::process::ExitCode;

fn main() -> ExitCode {
    abort_on_panic();
    #[cfg(feature = "mutations")]
    break_on_purpose();
    vipward::cli::main()
}

/// Turns the deliberate fault on that the environment names. Never in a shipped build.
#[cfg(feature = "mutations")]
fn break_on_purpose() {
    if let Ok(name) = std::env::var("VIPWARD_MUTATION")
        && !vipward_core::mutation::choose(&name)
        && !vipward_sys::clock::choose(&name)
    {
        eprintln!("there is no deliberate fault {name:?}");
        std::process::exit(2);
    }
}

/// A panic ends the process at once, whichever thread it is on, so that peers see every socket
/// closed (rule: crash evidence). `panic = "abort"` is not enough: only what is installed is built with
/// it, and it waits for whoever reads what it says.
fn abort_on_panic() {
    const LAST_WORDS: std::time::Duration = std::time::Duration::from_millis(100);
    let report = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        let aborts = std::thread::Builder::new().spawn(|| {
            std::thread::sleep(LAST_WORDS);
            std::process::abort();
        });
        if aborts.is_ok() {
            report(panic);
        }
        std::process::abort();
    }));
}

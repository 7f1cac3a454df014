//! The `vipward` binary: installs the panic hook and runs the command line.

use std::process::ExitCode;

fn main() -> ExitCode {
    abort_on_panic();
    #[cfg(feature = "mutations")]
    enable_mutation();
    vipward::cli::main()
}

/// Enables the mutation that `VIPWARD_MUTATION` names, for mutation tests. Shipped builds never include this.
#[cfg(feature = "mutations")]
fn enable_mutation() {
    if let Ok(name) = std::env::var("VIPWARD_MUTATION")
        && !vipward_core::mutation::choose(&name)
        && !vipward_sys::clock::enable_mutation(&name)
    {
        eprintln!("there is no deliberate fault {name:?}");
        std::process::exit(2);
    }
}

/// Makes a panic on any thread abort the process immediately, so that peers see every socket close
/// (rule: crash evidence). `panic = "abort"` is not enough: only the shipped build uses it, and it blocks until the
/// panic message has been written.
fn abort_on_panic() {
    const PANIC_REPORT_TIMEOUT: std::time::Duration = std::time::Duration::from_millis(100);
    let report = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        let aborts = std::thread::Builder::new().spawn(|| {
            std::thread::sleep(PANIC_REPORT_TIMEOUT);
            std::process::abort();
        });
        if aborts.is_ok() {
            report(panic);
        }
        std::process::abort();
    }));
}

//! The failover benchmark, started by `bench/run`.

mod against;
mod groups;
mod many;
mod suite;

use std::path::Path;
use std::process::ExitCode;

use anyhow::Context as _;
use clap::Parser as _;
use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair};
use suite::{BenchArgs, bench};

fn main() -> ExitCode {
    let args = BenchArgs::parse();
    match run(args) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn run(args: BenchArgs) -> anyhow::Result<bool> {
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build();
    let runtime = runtime.context("cannot start")?;
    let certificates = tempfile::tempdir().context("cannot make a directory")?;
    certify(certificates.path()).context("cannot make the certificates of the hosts")?;
    let directory = certificates.path().to_owned();
    let program =
        std::env::var_os("VIPWARD").context("VIPWARD must name the program: use bench/run")?;
    runtime.block_on(bench(args, program.into(), directory))
}

/// Creates a CA and a certificate for each host, for `--tls`.
fn certify(directory: &Path) -> anyhow::Result<()> {
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let key = KeyPair::generate()?;
    std::fs::write(directory.join("ca.pem"), params.self_signed(&key)?.pem())?;
    let authority = Issuer::new(params, key);
    for host in ["lb-a", "lb-b", "witness"] {
        let key = KeyPair::generate()?;
        let cert = CertificateParams::new([host.to_owned()])?.signed_by(&key, &authority)?;
        std::fs::write(directory.join(format!("{host}.pem")), cert.pem())?;
        let secret = directory.join(format!("{host}.key"));
        std::fs::write(&secret, key.serialize_pem())?;
        std::fs::set_permissions(&secret, std::os::unix::fs::PermissionsExt::from_mode(0o600))?;
    }
    Ok(())
}

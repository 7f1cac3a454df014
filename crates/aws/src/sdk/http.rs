//! Builds the HTTP client for the AWS SDK, with TLS and proxy settings.

use std::env;

use aws_sdk_ec2::config::SharedHttpClient;
use aws_smithy_http_client::proxy::ProxyConfig;
use aws_smithy_http_client::tls::rustls_provider::CryptoMode;
use aws_smithy_http_client::tls::{Provider as Tls, TlsContext, TrustStore};
use aws_smithy_http_client::{Builder, Connector};

const TLS: Tls = Tls::Rustls(CryptoMode::Ring);

/// A client for HTTP with a pool of its own; `tls` only where a certificate is to be verified,
/// because each one costs the parsing of all the machine's root certificates. It goes by the proxy of the
/// environment, where that names one for HTTPS: metadata, and endpoints without TLS, are always asked directly.
pub(crate) fn http_client(tls: bool) -> SharedHttpClient {
    if tls {
        return match proxy() {
            Some(proxy) => by_proxy(proxy),
            None => Builder::new().tls_provider(TLS).build_https(),
        };
    }
    let nobody = TlsContext::builder().with_trust_store(TrustStore::empty()).build();
    let builder = Builder::new().tls_provider(TLS);
    match nobody {
        Ok(context) => builder.tls_context(context).build_https(),
        Err(_) => builder.build_https(),
    }
}

fn by_proxy(proxy: ProxyConfig) -> SharedHttpClient {
    Builder::new().build_with_connector_fn(move |settings, components| {
        let mut connector = Connector::builder();
        connector.set_connector_settings(settings.cloned());
        connector.set_sleep_impl(components.and_then(|components| components.sleep_impl()));
        connector.set_proxy_config(Some(proxy.clone()));
        connector.tls_provider(TLS).build()
    })
}

/// `HTTPS_PROXY` or `ALL_PROXY`, less what `NO_PROXY` names; each also in small letters.
fn proxy() -> Option<ProxyConfig> {
    let set = |names: [&str; 2]| names.into_iter().find_map(|name| env::var(name).ok());
    let given = set(["HTTPS_PROXY", "https_proxy"]).or_else(|| set(["ALL_PROXY", "all_proxy"]))?;
    let none = set(["NO_PROXY", "no_proxy"]).unwrap_or_default();
    match of(&given, &none) {
        Ok(proxy) => proxy,
        Err(error) => {
            tracing::error!("HTTPS_PROXY cannot be used; connecting to AWS directly: {error}");
            None
        }
    }
}

/// As curl reads it: without a scheme it is one that speaks HTTP.
fn of(given: &str, none: &str) -> Result<Option<ProxyConfig>, String> {
    let given = given.trim();
    if given.is_empty() {
        return Ok(None);
    }
    let url = if given.contains("://") { given.to_owned() } else { format!("http://{given}") };
    let proxy = ProxyConfig::https(url).map_err(|error| error.to_string())?;
    Ok(Some(proxy.no_proxy(none)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_proxy_is_written_as_for_curl() {
        for (given, used) in [
            ("http://10.0.0.1:3128", true),
            ("10.0.0.1:3128", true),
            ("proxy.example.com:3128", true),
            ("http://user:secret@proxy.example.com:3128/", true),
            ("", false),
            (" ", false),
        ] {
            assert_eq!(of(given, "10.0.0.0/8").map(|it| it.is_some()), Ok(used), "{given}");
        }
        for wrong in ["http://", "ftp://proxy:21", "http://a b:1"] {
            assert!(of(wrong, "").is_err(), "{wrong}");
        }
    }
}

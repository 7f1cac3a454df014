//! `[[webhooks]]`

use vipward_core::Severity;

use super::*;

const CHAT: &str = "[[webhooks]]\nname = \"chat\"\nurl_file = \"/etc/vipward/chat.url\"\n";

fn with(tables: &str) -> String {
    config_with("[limits]", &format!("{tables}[limits]"))
}

#[test]
fn explicit_webhook_defaults_do_not_change_the_digest() {
    let config = good(&with(CHAT));
    let webhook = &config.webhooks[0];
    assert_eq!((webhook.format, webhook.min_severity), (WebhookFormat::Json, Severity::Ticket));
    let explicit = format!("{CHAT}format = \"json\"\nmin_severity = \"ticket\"\n");
    assert_eq!(good(&with(&explicit)).digest, config.digest);
    assert!(!good(VALID_CONFIG).canonical.contains("webhooks"));
}

#[test]
fn an_invalid_webhook_is_one_error_that_quotes_no_secret() {
    for (tables, key) in [
        (CHAT.replace("/etc/vipward/chat.url", "https://chat.test/s3cr3t"), "webhooks[0].url_file"),
        (
            format!("{CHAT}format = \"dingtalk\"\nsecret_file = \"s3cr3t\"\n"),
            "webhooks[0].secret_file",
        ),
        (format!("{CHAT}secret_file = \"/etc/vipward/secret\"\n"), "webhooks[0].secret_file"),
        (CHAT.repeat(2), "webhooks[1].name"),
        ("[[webhooks]]\nname = \"chat\"\n".to_owned(), "webhooks[0].url_file"),
    ] {
        let errors = bad(&with(&tables));
        let [error] = errors.as_slice() else { panic!("{tables}: {errors:#?}") };
        assert!(error.contains(key) && !error.contains("s3cr3t"), "{error}");
    }
}

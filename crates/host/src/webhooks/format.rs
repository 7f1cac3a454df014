//! The request bodies, responses and rate limits of the webhook formats.
//!
//! Slack and DingTalk messages are plain text. To prevent mentions and links, vipward writes `@` as `[@]` and `://` as
//! `[://]`.

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use serde_json::{Value, json};
use vipward_config::WebhookFormat;

use super::{DeliveryError, Notification};

/// The maximum length of one notification in a chat. Escaped, it still fits Slack's 3,000 characters per block.
const MAX_CHAT_CHARS: usize = 590;
/// DingTalk's codes for a malformed request, a wrong token, a disabled robot, a dissolved group and forbidden content.
/// All other errors are retried, because the codes for its rate limits have changed over time.
const DINGTALK_PERMANENT_CODES: [RangeInclusive<i64>; 7] = [
    40_035..=40_035,
    43_004..=43_004,
    300_001..=300_005,
    DINGTALK_SECURITY_CODE..=DINGTALK_SECURITY_CODE,
    400_013..=400_013,
    400_101..=400_106,
    430_101..=430_104,
];
/// DingTalk's code for a request that fails the robot's security settings.
const DINGTALK_SECURITY_CODE: i64 = 310_000;

/// The maximum number of notifications in one request, and the minimum time between requests. Slack allows one
/// request per second. DingTalk allows 20 per minute, which three nodes must share.
pub(super) fn rate_limit(format: WebhookFormat) -> (usize, Duration) {
    match format {
        WebhookFormat::Json => (1, Duration::ZERO),
        WebhookFormat::Slack => (10, Duration::from_secs(1)),
        WebhookFormat::DingTalk => (6, Duration::from_secs(10)),
    }
}

/// The request body for a batch within the format's [`rate_limit`].
pub(super) fn body(format: WebhookFormat, batch: &[Arc<Notification>]) -> Value {
    let lines = batch.iter().map(|notification| chat_line(notification));
    match format {
        WebhookFormat::Json => batch.first().map_or(Value::Null, |first| json_object(first)),
        WebhookFormat::Slack => {
            let escape =
                |line: String| line.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;");
            let lines: Vec<String> = lines.map(escape).collect();
            let block = |line: &String| {
                let text = json!({"type": "plain_text", "text": line, "emoji": false});
                json!({"type": "section", "text": text})
            };
            let blocks: Vec<Value> = lines.iter().map(block).collect();
            // Slack displays the blocks, and uses `text` in push notifications.
            json!({"text": lines.join("\n"), "mrkdwn": false, "blocks": blocks})
        }
        // A text message has no markup, and notifies only the people in an `at` object.
        WebhookFormat::DingTalk => {
            let content = lines.collect::<Vec<_>>().join("\n");
            json!({"msgtype": "text", "text": {"content": content}})
        }
    }
}

fn json_object(notification: &Notification) -> Value {
    let Notification { event, at, cluster, node, alarm, drill, text, fields, .. } = notification;
    let mut object = fields.clone();
    let mut set = |key: &str, value: &str| {
        object.insert(key.to_owned(), value.into());
    };

    set("event", event);
    set("at", &format!("{at:.3}"));
    set("cluster", cluster);
    set("node", node);
    // Not `text`, which chat services that accept any JSON would interpret as markup.
    set("summary", text);

    if let Some(alarm) = alarm {
        set("alarm", alarm.as_str());
        set("severity", alarm.severity().as_str());
    }
    if let Some(drill) = drill {
        set("drill", &vipward_config::drill_id(drill.asked_at, drill.kind));
    }
    Value::Object(object)
}

/// One line without mentions or URLs. Alarm messages can contain text from servers, programs and file names.
fn chat_line(notification: &Notification) -> String {
    let Notification { at, cluster, node, drill, text, .. } = notification;
    let drill = if drill.is_some() { "(drill) " } else { "" };
    let line = format!("[vipward {cluster}/{node} {at:.0}] {drill}{text}")
        .replace(|c: char| c.is_control() || matches!(c, '\u{2028}' | '\u{2029}'), " ")
        .replace("://", "[://]")
        .replace('@', "[@]");
    let mut shortened: String = line.chars().take(MAX_CHAT_CHARS).collect();
    if shortened.len() < line.len() {
        shortened.push_str("...");
    }
    shortened
}

/// Checks a response. Errors quote only codes, because a response body may repeat the URL.
pub(super) fn check_response(
    format: WebhookFormat,
    status: u16,
    body: &[u8],
) -> Result<(), DeliveryError> {
    if !(200..300).contains(&status) {
        let is_code = (1..=40).contains(&body.len())
            && body.iter().all(|byte| byte.is_ascii_lowercase() || *byte == b'_');
        let mut reason = format!("HTTP status {status}");
        if format == WebhookFormat::Slack && is_code {
            reason = format!("{reason} ({})", String::from_utf8_lossy(body));
        }
        // A redirect, or a wrong URL, credential or body.
        let is_permanent = matches!(status, 300..=405 | 410 | 413..=415 | 422);
        return Err(DeliveryError { reason, is_permanent });
    }

    if format != WebhookFormat::DingTalk {
        return Ok(());
    }
    // DingTalk reports errors with status 200.
    let response: Value = serde_json::from_slice(body).unwrap_or_default();
    match response.get("errcode").and_then(Value::as_i64) {
        Some(0) => Ok(()),
        Some(code) => {
            let hint = if code == DINGTALK_SECURITY_CODE {
                "; check the robot's signing secret, keywords and IP allowlist, and this node's clock"
            } else {
                ""
            };
            let is_permanent = DINGTALK_PERMANENT_CODES.iter().any(|codes| codes.contains(&code));
            Err(DeliveryError { reason: format!("DingTalk error {code}{hint}"), is_permanent })
        }
        None => Err(DeliveryError::temporary("the response has no DingTalk errcode")),
    }
}

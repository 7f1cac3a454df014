//! Removes the fields that may contain secrets from the journal lines served on the read-only port: any record's `details`,
//! and a hook's arguments and output.

use std::borrow::Cow;

use serde_json::{Map, Value};
use vipward_sys::redaction::command_name;

/// Returns the public form of a journal line.
pub(super) fn redact(line: &str) -> Cow<'_, str> {
    // Neither can match inside a JSON string, where the quotes would be escaped.
    if !line.contains(r#""event":"hook-finished""#) && !line.contains(r#""details":"#) {
        return line.into();
    }
    let Ok(mut record) = serde_json::from_str::<Map<String, Value>>(line) else {
        return "{}".into();
    };
    record.remove("details");
    record.remove("output");
    if let Some(Value::String(command)) = record.get_mut("command") {
        *command = command_name(&shlex::split(command).unwrap_or_default()).to_owned();
    }
    Value::Object(record).to_string().into()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_hooks_arguments_and_output_are_left_out() {
        let line = json!({"seq": 7, "event": "hook-finished", "hook": "on_master", "outcome": "failed",
            "command": "/usr/local/bin/tell --token 's e c r e t'", "output": "token=s e c r e t"});
        let told = redact(&line.to_string()).into_owned();
        assert!(!told.contains("s e c r e t"), "{told}");
        let told: Value = serde_json::from_str(&told).unwrap();
        assert_eq!(
            told,
            json!({"seq": 7, "event": "hook-finished", "hook": "on_master", "outcome": "failed",
                "command": "/usr/local/bin/tell"})
        );
    }

    #[test]
    fn the_details_of_any_record_are_left_out() {
        let line =
            json!({"event": "check-changed", "reason": "exit status: 1", "details": "s3cr3t"});
        let public: Value = serde_json::from_str(&redact(&line.to_string())).unwrap();
        assert_eq!(public, json!({"event": "check-changed", "reason": "exit status: 1"}));
    }

    #[test]
    fn other_lines_are_unchanged() {
        let line = r#"{"seq":7,"event":"stopped","reason":"\"event\":\"hook-finished\""}"#;
        assert_eq!(redact(line), line);
    }
}

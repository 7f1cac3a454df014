//! Caches the JSON of heartbeat fields that rarely change, so they are encoded once and decoded by comparing text.

use std::sync::{Arc, Mutex};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::value::{RawValue, to_raw_value};
use vipward_core::{Digest, Reference, Voters};

use super::WireError;
use crate::endpoint::lock;

/// The field values that this node encoded last.
#[derive(Debug, Default)]
pub(crate) struct JsonCache {
    pub(super) digest: CachedValue<Digest>,
    pub(super) reference: CachedValue<Reference>,
    pub(super) voters: CachedValue<Voters>,
}

/// A value and its JSON. Only values that this node encodes are cached, so a peer's text is never forwarded.
#[derive(Debug)]
pub(super) struct CachedValue<T>(Mutex<Option<(T, Arc<RawValue>)>>);

impl<T> Default for CachedValue<T> {
    fn default() -> Self {
        Self(Mutex::new(None))
    }
}

impl<T: Clone + PartialEq> CachedValue<T> {
    /// The JSON of what `encode` makes of the value.
    pub(super) fn write<W: Serialize>(
        &self,
        value: &T,
        encode: impl FnOnce(&T) -> W,
    ) -> Result<Json<'static>, WireError> {
        let mut last = lock(&self.0);
        if let Some((known, text)) = &*last
            && known == value
        {
            return Ok(Json::Written(Arc::clone(text)));
        }
        let text = Arc::from(to_raw_value(&encode(value))?);
        *last = Some((value.clone(), Arc::clone(&text)));
        Ok(Json::Written(text))
    }

    /// This node's own value if that is its text, else what `decode` makes of it.
    pub(super) fn read<W: DeserializeOwned>(
        &self,
        json: &Json<'_>,
        decode: impl FnOnce(W) -> Result<T, WireError>,
    ) -> Result<T, WireError> {
        let received = json.raw().get();
        if let Some((known, text)) = &*lock(&self.0)
            && text.get() == received
        {
            return Ok(known.clone());
        }
        decode(serde_json::from_slice(received.as_bytes())?)
    }
}

/// One field of a body, as text.
#[derive(Debug)]
pub(super) enum Json<'a> {
    /// By this node.
    Written(Arc<RawValue>),
    /// In what a peer sent.
    Found(&'a RawValue),
}

impl Json<'_> {
    fn raw(&self) -> &RawValue {
        match self {
            Self::Written(text) => text,
            Self::Found(text) => text,
        }
    }
}

impl Serialize for Json<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.raw().serialize(serializer)
    }
}

impl<'de: 'a, 'a> Deserialize<'de> for Json<'a> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Deserialize::deserialize(deserializer).map(Self::Found)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(text: &str) -> Json<'_> {
        serde_json::from_str(text).unwrap()
    }

    #[test]
    fn a_value_is_written_anew_when_it_changes_and_only_then() {
        let (last, mut encoded) = (CachedValue::default(), Vec::new());
        for value in [1, 1, 2, 2, 1] {
            let encode = |value: &u8| {
                encoded.push(*value);
                *value
            };
            assert_eq!(last.write(&value, encode).unwrap().raw().get(), value.to_string());
        }
        assert_eq!(encoded, [1, 2, 1]);
    }

    #[test]
    fn only_the_own_text_is_taken_for_the_own_value() {
        let last = CachedValue::default();
        last.write(&[1_u8], |own| *own).unwrap();
        assert_eq!(last.read(&found("[1]"), |_: [u8; 1]| panic!("it is read")).unwrap(), [1]);
        assert_eq!(last.read(&found("[2]"), Ok).unwrap(), [2]);
        assert!(last.read(&found("[1,1]"), Ok).is_err());
        // How a peer spells it does not become how this node does.
        assert_eq!(last.read(&found("[ 1 ]"), Ok).unwrap(), [1]);
        assert_eq!(last.write(&[1], |own| *own).unwrap().raw().get(), "[1]");
    }
}

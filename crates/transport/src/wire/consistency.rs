//! Wire format of the configuration consistency check: the reference configuration, discovered inputs, manual overrides,
//! and the reasons why a node with a different configuration may be elected.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use vipward_core::{Admission, DiscoveredInputs, Exception, Reference};

use super::{Names, WireError, bounds, digest, sanitize_text};

/// The version and hash of the reference configuration, against which each node's configuration is compared.
#[derive(Debug, Deserialize, Serialize)]
pub(super) struct WireReference {
    term: u64,
    count: u64,
    digest: String,
}

impl WireReference {
    pub(super) fn encode(reference: Reference) -> Self {
        let Reference { version, digest } = reference;
        Self { term: version.term.0, count: version.count, digest: digest.to_string() }
    }

    pub(super) fn decode(self) -> Result<Reference, WireError> {
        let version = bounds::version(self.term, self.count)?;
        Ok(Reference { version, digest: digest(&self.digest)? })
    }
}

/// The keyed hashes of a node's discovered inputs. The hash of an unreadable input is null.
#[derive(Debug, Deserialize, Serialize)]
pub(super) struct WireInputs {
    key_id: u64,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    hashes: BTreeMap<String, Option<u64>>,
}

impl WireInputs {
    pub(super) fn encode(DiscoveredInputs { key_id, hashes }: &DiscoveredInputs) -> Self {
        let hashes = hashes.iter().map(|(name, hash)| (name.to_string(), *hash));
        Self { key_id: *key_id, hashes: hashes.collect() }
    }

    pub(super) fn decode(self) -> DiscoveredInputs {
        let entries = self.hashes.into_iter().take(DiscoveredInputs::MAX_ENTRIES);
        let hashes = entries.map(|(name, hash)| (sanitize_text(&name), hash));
        DiscoveredInputs { key_id: self.key_id, hashes: hashes.collect() }
    }
}

/// An operator's override (`vipward admit`) that lets a node be elected although its configuration differs.
#[derive(Debug, Deserialize, Serialize)]
pub(super) struct WireAdmission {
    term: u64,
    count: u64,
    node: String,
    digest: String,
    /// The hash of the cluster's reference configuration, from which the operator allowed `node` to differ.
    over: String,
}

impl WireAdmission {
    pub(super) fn encode_all(list: &[Admission], names: &Names) -> Result<Vec<Self>, WireError> {
        let encode = |admission: &Admission| {
            let Admission { version, node, digest, over } = admission;
            Ok(Self {
                term: version.term.0,
                count: version.count,
                node: names.node(*node)?,
                digest: digest.to_string(),
                over: over.to_string(),
            })
        };
        list.iter().map(encode).collect()
    }

    /// Decodes manual overrides of the configuration consistency check, skipping those for nodes that are not in the
    /// local membership.
    pub(super) fn decode_known(
        list: Vec<Self>,
        names: &Names,
    ) -> Result<Vec<Admission>, WireError> {
        let known = list
            .into_iter()
            .filter_map(|admission| Some((names.node_id(&admission.node).ok()?, admission)));
        let decode = |(node, admission): (_, Self)| {
            let version = bounds::version(admission.term, admission.count)?;
            let (digest, over) = (digest(&admission.digest)?, digest(&admission.over)?);
            Ok(Admission { version, node, digest, over })
        };
        known.map(decode).collect()
    }
}

/// Why a candidate may be elected although its configuration differs from the reference configuration.
#[derive(Clone, Copy, Debug, Deserialize, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum WireException {
    Drift,
    LastResort,
    Admitted,
    ColdStart,
}

impl From<Exception> for WireException {
    fn from(exception: Exception) -> Self {
        match exception {
            Exception::Drift => Self::Drift,
            Exception::LastResort => Self::LastResort,
            Exception::Admitted => Self::Admitted,
            Exception::ColdStart => Self::ColdStart,
        }
    }
}

impl From<WireException> for Exception {
    fn from(wire: WireException) -> Self {
        match wire {
            WireException::Drift => Self::Drift,
            WireException::LastResort => Self::LastResort,
            WireException::Admitted => Self::Admitted,
            WireException::ColdStart => Self::ColdStart,
        }
    }
}

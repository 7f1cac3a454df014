//! Encodes atomic batches of nftables changes for netlink.
//!
//! The numbers come from `linux/netfilter/nfnetlink.h` and `linux/netfilter/nf_tables.h`.

use netlink_packet_core::NlasIterator;

/// The address family of a table.
#[derive(Clone, Copy, Debug, Eq, PartialEq, strum::IntoStaticStr)]
#[strum(serialize_all = "kebab-case")]
pub(crate) enum Family {
    /// IPv4 and IPv6.
    Inet = 1,
    Ip = 2,
    Arp = 3,
    Ip6 = 10,
}

impl Family {
    /// The name that `nft` uses.
    pub(crate) fn as_str(self) -> &'static str {
        self.into()
    }
}

/// The operation of an nftables message.
#[derive(Clone, Copy, Debug)]
pub(crate) enum MessageType {
    NewTable = 0,
    DeleteTable = 2,
    NewChain = 3,
    DeleteChain = 5,
    NewRule = 6,
    GetRule = 7,
    /// Without a rule handle, flushes the chain.
    DeleteRule = 8,
    NewSet = 9,
    NewElement = 12,
    GetElement = 13,
    /// Without elements, flushes the set.
    DeleteElement = 14,
    #[cfg(test)]
    GetGeneration = 16,
    GetObject = 19,
}

const SUBSYSTEM: u16 = 10;
const BATCH_BEGIN: u16 = 0x10;
const BATCH_END: u16 = 0x11;
const REQUEST: u16 = 1;
pub(super) const ACKNOWLEDGE: u16 = 4;
/// `NLM_F_CREATE | NLM_F_APPEND`: create the object unless it exists, and append it.
const CREATE: u16 = 0x400 | 0x800;
/// Requests all matching objects.
pub(super) const DUMP: u16 = 0x300;
pub(super) const NESTED: u16 = 0x8000;
/// The size of a netlink message header, without the four bytes of netfilter's own header.
const HEADER: usize = 16;

/// Changes that the kernel applies in one transaction.
#[derive(Debug, Default)]
pub(crate) struct Batch {
    messages: Vec<u8>,
}

impl Batch {
    pub(crate) fn add(&mut self, family: Family, verb: MessageType, attributes: &Attributes) {
        let flags = match verb {
            MessageType::NewTable
            | MessageType::NewChain
            | MessageType::NewRule
            | MessageType::NewSet
            | MessageType::NewElement => CREATE,
            #[cfg(test)]
            MessageType::GetGeneration => 0,
            MessageType::DeleteTable
            | MessageType::DeleteChain
            | MessageType::DeleteRule
            | MessageType::GetRule
            | MessageType::GetElement
            | MessageType::GetObject
            | MessageType::DeleteElement => 0,
        };

        let kind = SUBSYSTEM << 8 | verb as u16;
        self.message(kind, flags | ACKNOWLEDGE, (family as u8, 0), &attributes.0);
    }

    /// Adds a query for all objects that match the attributes.
    pub(crate) fn add_dump(&mut self, family: Family, verb: MessageType, attributes: &Attributes) {
        self.message(SUBSYSTEM << 8 | verb as u16, DUMP, (family as u8, 0), &attributes.0);
    }

    /// The messages between the begin and end markers of a batch, ready to be sent.
    pub(crate) fn whole(&self) -> Vec<u8> {
        let mut whole = Self::default();
        whole.message(BATCH_BEGIN, 0, (0, SUBSYSTEM), &[]);
        whole.messages.extend_from_slice(&self.messages);
        whole.message(BATCH_END, 0, (0, SUBSYSTEM), &[]);
        whole.messages
    }

    /// The messages without the frame of a batch, in which the kernel accepts no queries.
    pub(crate) fn unframed(&self) -> &[u8] {
        &self.messages
    }

    pub(super) fn message(
        &mut self,
        kind: u16,
        flags: u16,
        (family, resource): (u8, u16),
        rest: &[u8],
    ) {
        let length = u32::try_from(HEADER + 4 + rest.len()).unwrap_or(u32::MAX);
        self.messages.extend(length.to_ne_bytes());
        self.messages.extend(kind.to_ne_bytes());
        self.messages.extend((flags | REQUEST).to_ne_bytes());
        self.messages.extend([0; 8]); // The sequence number and port ID are unused.
        self.messages.extend([family, 0]);
        self.messages.extend(resource.to_be_bytes());
        self.messages.extend_from_slice(rest);
    }
}

/// The encoded netlink attributes of a message.
#[derive(Clone, Debug, Default)]
pub(crate) struct Attributes(Vec<u8>);

impl Attributes {
    pub(super) fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    pub(crate) fn bytes(mut self, kind: u16, value: &[u8]) -> Self {
        let length = u16::try_from(4 + value.len()).unwrap_or(u16::MAX);
        self.0.extend(length.to_ne_bytes());
        self.0.extend(kind.to_ne_bytes());
        self.0.extend_from_slice(value);
        self.0.resize(self.0.len().next_multiple_of(4), 0);
        self
    }

    pub(crate) fn text(self, kind: u16, value: &str) -> Self {
        self.bytes(kind, &[value.as_bytes(), &[0]].concat())
    }

    pub(crate) fn number(self, kind: u16, value: u32) -> Self {
        self.bytes(kind, &value.to_be_bytes())
    }

    /// Appends the attributes of `others`.
    pub(crate) fn then(mut self, others: &Self) -> Self {
        self.0.extend_from_slice(&others.0);
        self
    }

    pub(crate) fn nested(self, kind: u16, inner: &Self) -> Self {
        self.bytes(kind | NESTED, &inner.0)
    }
}

/// The type and the payload of each message in a datagram.
fn split(mut datagram: &[u8]) -> impl Iterator<Item = (u16, &[u8])> {
    std::iter::from_fn(move || {
        let length = u32::from_ne_bytes(*datagram.first_chunk()?);
        let length = usize::try_from(length).ok()?.clamp(HEADER, datagram.len().max(HEADER));
        let kind = u16::from_ne_bytes(*datagram.get(4..)?.first_chunk()?);
        let payload = datagram.get(HEADER..length)?;
        datagram = datagram.get(length.next_multiple_of(4)..).unwrap_or_default();
        Some((kind, payload))
    })
}

/// The first error number in the kernel's response.
pub(super) fn refusal(datagram: &[u8]) -> Option<i32> {
    const ERROR: u16 = 2;
    let errors = split(datagram).filter(|(kind, _)| *kind == ERROR);
    let mut codes =
        errors.filter_map(|(_, payload)| payload.first_chunk().copied().map(i32::from_ne_bytes));
    codes.find(|code| *code != 0).map(i32::wrapping_neg)
}

/// The [`MessageType`] and the attributes of each message in a datagram, except netlink's own control messages.
pub(super) fn messages(datagram: &[u8]) -> impl Iterator<Item = (u8, &[u8])> {
    let own = split(datagram).filter(|(kind, _)| kind >> 8 != 0);
    own.filter_map(|(kind, payload)| Some((kind as u8, payload.get(4..)?)))
}

/// The value of the first attribute of that kind.
pub(crate) fn find_attribute(attributes: &[u8], kind: u16) -> Option<&[u8]> {
    attribute_values(attributes, kind).next()
}

/// The values of all attributes of that kind.
pub(crate) fn attribute_values(attributes: &[u8], kind: u16) -> impl Iterator<Item = &[u8]> {
    let all = NlasIterator::new(attributes).map_while(Result::ok);
    all.filter(move |attribute| attribute.kind() == kind).filter_map(|attribute| {
        let length = usize::from(attribute.length());
        attribute.into_inner().get(4..length)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_is_framed_and_padded() {
        let mut batch = Batch::default();
        batch.add(Family::Arp, MessageType::NewTable, &Attributes::default().text(1, "a"));
        let whole = batch.whole();
        let of = |at: usize| u32::from_ne_bytes(whole[at..at + 4].try_into().unwrap());
        // Begin, the table with an attribute of 6 bytes, end.
        assert_eq!((of(0), of(20), of(48)), (20, 28, 20));
        assert_eq!(whole.len(), 68);
        assert_eq!(whole[20 + HEADER], 3);
        assert_eq!(
            whole[40..48],
            [&6u16.to_ne_bytes()[..], &1u16.to_ne_bytes(), b"a\0\0\0"].concat()
        );
    }

    #[test]
    fn the_first_error_is_found_and_truncated_replies_are_tolerated() {
        let answer = |code: i32| {
            let mut bytes = Vec::from(20u32.to_ne_bytes());
            bytes.extend(2u16.to_ne_bytes());
            bytes.extend([0; 10]);
            bytes.extend(code.to_ne_bytes());
            bytes
        };
        let both = [answer(0), answer(-2), answer(-1)].concat();
        assert_eq!(refusal(&both), Some(2));
        assert_eq!(refusal(&answer(0)), None);
        for end in 0..both.len() {
            let _ = refusal(&both[..end]); // Must terminate without a panic.
        }
    }
}

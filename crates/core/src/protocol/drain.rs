//! The requests that two nodes exchange to drain connections during a switchover.

/// What one holder of an elastic IP wants of the other.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum SeamOrder {
    /// Its addresses: it is to set the tunnel up.
    Meet,
    /// The address is about to come to it.
    Prepare,
    /// The same, since the asker's daemon ends: its kernel goes on for a while.
    Leave,
    /// The address is the asker's.
    There,
    /// All goes on for a while.
    Renew,
    /// Nothing is passed on any more.
    Off,
}

impl SeamOrder {
    /// Every order.
    pub const ALL: [Self; 6] =
        [Self::Meet, Self::Prepare, Self::Leave, Self::There, Self::Renew, Self::Off];

    /// The name on the wire.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Meet => "meet",
            Self::Prepare => "prepare",
            Self::Leave => "leave",
            Self::There => "there",
            Self::Renew => "renew",
            Self::Off => "off",
        }
    }
}

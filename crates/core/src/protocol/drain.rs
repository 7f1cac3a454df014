//! The requests that two nodes exchange to drain connections during a switchover.

/// A connection draining request between two nodes that can own an Elastic IP.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum DrainRequest {
    /// Asks for the receiver's addresses, in order to set up the tunnel.
    Meet,
    /// The Elastic IP is about to move to the receiver, by a switchover or because the sender's load balancer has failed.
    Prepare,
    /// Like `Prepare`, but the sender's daemon is stopping. Its kernel keeps forwarding for a while. A standby that
    /// stops during a drain also sends this.
    Leave,
    /// The sender owns the Elastic IP.
    There,
    /// Extends draining for a further period.
    Renew,
    /// Ends forwarding.
    Off,
}

impl DrainRequest {
    /// Every request.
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

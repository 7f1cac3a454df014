//! The inputs and outputs of the draining state machine.

use std::net::Ipv4Addr;
use std::time::Duration;

use crate::protocol::drain::DrainRequest;

/// A node's addresses for draining.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Endpoint {
    /// The address of the node's end of the tunnel.
    pub tunnel: Ipv4Addr,
    /// The private address that the Elastic IP is associated with on the node.
    pub service: Ipv4Addr,
}

/// The configuration of the seamless group.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Settings {
    /// How long old connections are forwarded after traffic has arrived at the new master.
    pub drain_time: Duration,
    /// How long the cloud may take to redirect traffic after its API has confirmed a move.
    pub propagation_delay: Duration,
}

/// This node's role in the seamless group.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum Role {
    /// This node is not master.
    #[default]
    Standby,
    /// The peer has been elected master, and a fatal check fails on this node.
    Bypassed,
    /// This node is master, and the cloud's API has not confirmed that it has the address.
    Claiming,
    /// This node is master, and the cloud's API reports the address here. Traffic may follow later.
    Owner,
}

/// The path of this node's replies to clients. The kernel also uses the other path while client packets arrive on it.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum ReplyPath {
    /// Through this node's own gateway.
    Direct,
    /// Through the tunnel and the peer's gateway.
    Tunnel,
    /// One copy each way, which works wherever the address is.
    Both,
}

/// What the kernel does with a new connection that arrives directly from a client.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum NewConnections {
    /// Delivers it to this node's load balancer.
    Accept,
    /// Sends it through the tunnel to the peer.
    Forward,
}

/// A change to the kernel. Those that turn forwarding on do so for [`super::SWITCH_TIMEOUT`], and restore missing
/// routes and rules.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Change {
    /// Sets up or repairs the tunnel to the peer and the rules, without turning forwarding on or off.
    Install(Endpoint),
    /// Turns forwarding on with [`ReplyPath::Both`], and discards what is left of earlier connections to this node.
    Expect(Endpoint, NewConnections),
    /// Turns forwarding on, or renews it.
    Enable(Endpoint, ReplyPath, NewConnections),
    /// Makes the kernel accept new connections, without turning forwarding on or off.
    EndBridge,
    /// Turns forwarding off.
    Disable,
    /// Removes the tunnel and the rules.
    Remove,
}

/// What waits for a [`Change`]. The caller returns it with the result.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Waiter {
    /// The peer's request with this ID.
    Request(u64),
    /// A switchover.
    Switchover,
}

/// The peer's response to a request that it has carried out.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Response {
    /// The peer's addresses.
    pub endpoint: Endpoint,
    /// The number of client connections that end on the peer.
    pub connections: u32,
    /// The number of packets that the peer has received through the tunnel.
    pub tunnel_packets: u64,
    /// Whether the peer's daemon is stopping.
    pub stopping: bool,
    /// Whether the peer forwards new connections to this node.
    pub bridging: bool,
}

/// Why a request failed.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub enum Failure {
    /// One of the nodes cannot drain connections.
    #[error("{0}")]
    Rejected(String),
    /// The peer's machine is running, but its daemon is not. Its kernel still applies the rules.
    #[error("{0}")]
    DaemonDown(String),
    /// There was no response.
    #[error("{0}")]
    Unreachable(String),
}

/// An event for [`super::Drainer::step`].
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Input {
    /// The deadline has been reached.
    Tick,
    /// The configuration was loaded; `None` if this node is in no seamless group.
    Configure(Option<Settings>),
    /// The daemon has started, and found forwarding turned on in the kernel.
    Resume,
    /// This node's current role.
    Role(Role),
    /// This node is about to hand the group over, and waits for [`Output::Prepared`].
    Prepare,
    /// The peer sent a request, which gets one [`Output::Respond`].
    Request {
        /// Identifies the request in the response.
        id: u64,
        /// The request.
        request: DrainRequest,
        /// The peer's addresses.
        from: Endpoint,
    },
    /// The result of [`Output::Send`].
    Response {
        /// The ID of the request.
        id: u64,
        /// The response, or the reason why there is none.
        result: Result<Response, Failure>,
    },
    /// The result of [`Output::Change`].
    Changed {
        /// The change.
        change: Change,
        /// Copied from the output.
        waiter: Option<Waiter>,
        /// The error message, if the change failed.
        result: Result<(), String>,
    },
    /// [`Output::CheckTraffic`] found that client packets arrive directly at this node.
    TrafficArrived,
    /// The result of [`Output::CountConnections`].
    Connections(u32),
    /// The daemon was asked to stop, and keeps its links open until [`Output::StopAnnounced`].
    StopRequested,
    /// The links are closed, and the daemon exits after [`Output::Finished`].
    Exiting {
        /// Whether the machine is shutting down, so that the load balancer is stopped next.
        system_shutdown: bool,
    },
}

/// An action for the caller, which carries them out in order.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Output {
    /// Changes the kernel.
    Change {
        /// The change.
        change: Change,
        /// To be returned in [`Input::Changed`].
        waiter: Option<Waiter>,
    },
    /// Sends a probe packet through the tunnel, if there is one, and then a request over the cluster links.
    Send {
        /// Identifies the request in [`Input::Response`].
        id: u64,
        /// The request.
        request: DrainRequest,
        /// After this time the request fails.
        timeout: Duration,
    },
    /// Responds to the peer. The caller adds the current counts of connections and tunnel packets.
    Respond {
        /// The ID of the request.
        id: u64,
        /// Whether this daemon is stopping.
        stopping: bool,
        /// Whether this node forwards new connections to the peer.
        bridging: bool,
        /// The reason, if the request is rejected.
        result: Result<(), String>,
    },
    /// Checks whether client packets have recently arrived directly at this node.
    CheckTraffic,
    /// Counts the client connections that end on this node.
    CountConnections,
    /// The switchover may proceed. The error is the reason why it may break connections.
    Prepared(Result<(), String>),
    /// A drain was ended early, for this reason.
    Aborted(String),
    /// The daemon may close its links.
    StopAnnounced,
    /// The daemon may exit.
    Finished,
}

/// The state of draining, for operators.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Status {
    /// Whether the tunnel has passed its test, and there is no problem now.
    pub ready: bool,
    /// Why a switchover would break connections now.
    pub problem: Option<String>,
    /// The message of the alarm, if a fault has lasted long enough for one.
    pub alarm: Option<String>,
    /// On the master, during a drain: the connections that remain on the peer, and the time left for them.
    pub progress: Option<(u32, Duration)>,
    /// Whether this node forwards new connections to the peer.
    pub bridging: bool,
}

//! The body of a response to a draining request. Its field names are shared with earlier releases.

use std::net::Ipv4Addr;

use serde::{Deserialize, Serialize};
use vipward_core::drain::{Endpoint, Failure, Response};

#[derive(Deserialize, Serialize)]
struct Addresses {
    tunnel: Ipv4Addr,
    service: Ipv4Addr,
}

#[derive(Deserialize, Serialize)]
struct Body {
    at: Addresses,
    connections: u32,
    heard: u64,
    stops: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    bridging: bool,
    /// If this is set, the other fields have no meaning.
    problem: Option<String>,
}

pub(super) fn encode(result: Result<Response, String>) -> Vec<u8> {
    let endpoint = Endpoint { tunnel: Ipv4Addr::UNSPECIFIED, service: Ipv4Addr::UNSPECIFIED };
    let empty =
        Response { endpoint, connections: 0, tunnel_packets: 0, stopping: false, bridging: false };
    let response = *result.as_ref().unwrap_or(&empty);
    let body = Body {
        at: Addresses { tunnel: response.endpoint.tunnel, service: response.endpoint.service },
        connections: response.connections,
        heard: response.tunnel_packets,
        stops: response.stopping,
        bridging: response.bridging,
        problem: result.err(),
    };
    serde_json::to_vec(&body).unwrap_or_default()
}

pub(super) fn decode(bytes: &[u8], peer: &str) -> Result<Response, Failure> {
    let body: Body = serde_json::from_slice(bytes)
        .map_err(|error| Failure::Rejected(format!("{peer} sent an invalid response: {error}")))?;
    match body.problem {
        Some(problem) => Err(Failure::Rejected(format!("on {peer}: {problem}"))),
        None => Ok(Response {
            endpoint: Endpoint { tunnel: body.at.tunnel, service: body.at.service },
            connections: body.connections,
            tunnel_packets: body.heard,
            stopping: body.stops,
            bridging: body.bridging,
        }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn responses_keep_the_format_of_the_previous_release() {
        let old = br#"{"at":{"tunnel":"10.0.1.10","service":"10.0.1.20"},"connections":3,"heard":7,"stops":true,"problem":null}"#;
        let response = decode(old, "lb-a").unwrap();
        assert_eq!(
            (response.connections, response.tunnel_packets, response.stopping),
            (3, 7, true)
        );
        assert_eq!(encode(Ok(response)), old);
        let bridging = Response { bridging: true, ..response };
        assert_eq!(decode(&encode(Ok(bridging)), "lb-a"), Ok(bridging));
        let rejected = decode(&encode(Err("no nft".into())), "lb-a");
        assert_eq!(rejected, Err(Failure::Rejected("on lb-a: no nft".into())));
    }
}

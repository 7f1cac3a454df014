use super::Doubt::{Limited, NotSent, Restarting, Slow, TooManyRequests};
use super::Failure::{Error, Maintenance, Queued, Unavailable};
use super::Judgement::{Fails, Serves, Unknown};
use super::Reply::{Broken, Closed, Passed, Silent, Status};
use super::*;
use crate::protocol::response::AcceptedStatus;

const NGINX: ListenerFacts =
    ListenerFacts { is_limiting: false, is_haproxy: false, may_queue: false, is_restarting: false };
const HAPROXY: ListenerFacts = ListenerFacts { is_haproxy: true, may_queue: true, ..NGINX };

fn accepted(code: u16) -> Reply {
    Reply::Accepted(AcceptedStatus { code, is_listed: false })
}

#[test]
fn every_reply_is_judged_for_each_purpose_and_load_balancer() {
    for (reply, alive, on_nginx, on_haproxy) in [
        (Passed, Serves, Serves, Serves),
        (accepted(200), Serves, Serves, Serves),
        (accepted(403), Serves, Serves, Serves),
        (accepted(429), Serves, Unknown(TooManyRequests), Unknown(TooManyRequests)),
        (accepted(503), Serves, Fails(Maintenance), Fails(Unavailable)),
        (Status(302), Fails(Error), Fails(Error), Fails(Error)),
        (Status(404), Fails(Error), Fails(Unavailable), Fails(Unavailable)),
        (Status(429), Fails(Error), Unknown(TooManyRequests), Unknown(TooManyRequests)),
        (Status(502), Fails(Error), Fails(Error), Fails(Error)),
        (Status(503), Fails(Error), Fails(Maintenance), Fails(Unavailable)),
        (Closed, Fails(Error), Fails(Error), Fails(Error)),
        (Silent, Fails(Error), Fails(Error), Fails(Error)),
        (Broken, Fails(Error), Fails(Error), Fails(Error)),
        (Reply::NotSent, Fails(Error), Unknown(NotSent), Unknown(NotSent)),
    ] {
        let observation = Observation::of(reply);
        assert_eq!(judge(Purpose::Alive, &observation, &NGINX), alive, "{reply:?}");
        assert_eq!(judge(Purpose::Site, &observation, &NGINX), on_nginx, "{reply:?}");
        assert_eq!(judge(Purpose::Site, &observation, &HAPROXY), on_haproxy, "{reply:?}");
    }
}

#[test]
fn a_late_reply_and_a_restart_are_weak_evidence() {
    let restarting = ListenerFacts { is_restarting: true, ..HAPROXY };
    for (reply, listener, expected) in [
        (accepted(200), NGINX, Unknown(Slow)),
        (Status(504), NGINX, Fails(Error)),
        (Silent, NGINX, Fails(Error)),
        (Status(503), HAPROXY, Fails(Queued)),
        (Silent, HAPROXY, Fails(Queued)),
        (Broken, restarting, Unknown(Restarting)),
    ] {
        let observation = Observation { is_late: true, ..Observation::of(reply) };
        assert_eq!(judge(Purpose::Site, &observation, &listener), expected, "{reply:?}");
    }
}

#[test]
fn a_new_client_decides_on_a_listener_with_limits() {
    let listener = ListenerFacts { is_limiting: true, ..HAPROXY };
    for (reply, new_client, alive, site) in [
        (Closed, Some(accepted(200)), Serves, Serves),
        (Silent, Some(accepted(200)), Serves, Serves),
        (Status(503), Some(accepted(200)), Serves, Serves),
        (Closed, Some(Closed), Fails(Error), Fails(Error)),
        (Status(429), Some(Status(502)), Fails(Error), Fails(Error)),
        (Status(503), Some(Status(503)), Fails(Error), Fails(Unavailable)),
        (Status(403), Some(Status(403)), Unknown(Limited), Fails(Unavailable)),
        (accepted(403), Some(accepted(403)), Serves, Serves),
        (Status(503), Some(Status(403)), Unknown(Limited), Unknown(Limited)),
        (Status(429), Some(Status(429)), Unknown(Limited), Unknown(Limited)),
        (Closed, Some(Reply::NotSent), Unknown(Limited), Unknown(Limited)),
        (Closed, None, Unknown(Limited), Unknown(Limited)),
        (Status(503), None, Fails(Error), Fails(Unavailable)),
    ] {
        let observation = Observation { reply, new_client, is_late: false };
        assert_eq!(judge(Purpose::Alive, &observation, &listener), alive, "{observation:?}");
        assert_eq!(judge(Purpose::Site, &observation, &listener), site, "{observation:?}");
    }
}

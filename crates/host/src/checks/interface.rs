//! The interface check: passes if the network interface is up and has a carrier.

use vipward_sys::netlink::Netlink;

use super::CheckError;

pub(super) async fn can_pass(name: &str) -> Result<(), CheckError> {
    match Netlink::open()?.link(name).await? {
        None => Err(CheckError::NoInterface),
        Some(link) if link.running => Ok(()),
        Some(_) => Err(CheckError::LinkDown),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::{sleep, timeout};
    use vipward_test_support::namespace::{ip, isolated, veth_pair};

    use super::*;

    async fn until(expected: &str) {
        let fits = async {
            loop {
                let verdict = can_pass("eth0").await;
                if format!("{verdict:?}") == expected {
                    return;
                }
                sleep(Duration::from_millis(5)).await;
            }
        };
        timeout(Duration::from_secs(10), fits).await.expect(expected);
    }

    #[test]
    fn it_passes_while_the_interface_has_a_carrier() {
        isolated(None, async {
            until("Err(NoInterface)").await;
            veth_pair("eth0", "peer");
            until("Ok(())").await;
            ip("link set peer down");
            until("Err(LinkDown)").await;
            ip("link set peer up");
            until("Ok(())").await;
            ip("link set eth0 down");
            until("Err(LinkDown)").await;
        });
    }
}

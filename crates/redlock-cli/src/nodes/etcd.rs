//! Makes the node for `etcd://HOST:PORT,HOST:PORT,...`, and for `etcds://` with TLS.

use redlock_etcd::EtcdNode;
use redlock_tokio::Address;

use super::password::{self, Password};
use super::tls::Certificates;
use super::urls;
use crate::exit::Failure;
use crate::output::stderr::note;

/// Returns the cluster that the only URL names. `password` applies only if the URL has none.
pub(super) fn node(
    urls: &[String],
    password: Option<&Password>,
    certificates: &Certificates,
) -> Result<EtcdNode, Failure> {
    let [url] = urls else {
        return Err(Failure::usage(
            "name all members of etcd in one URL, and no other node: \
             etcd://HOST:PORT,HOST:PORT,...",
        ));
    };

    // Only the options are checked, because a password before the hosts is used.
    let (_, options) = url.split_once('?').unwrap_or_default();
    if Address::from(format!("etcd://any?{options}")).has_secret() {
        return Err(Failure::usage(
            "an option of the URL asks for a password and has no effect: write \
             etcd://USER@HOST:PORT, and put the password into REDLOCK_PASSWORD",
        ));
    }

    let scheme = if urls::has_tls(url) { "https" } else { "http" };
    let members = urls::host(url).trim_end_matches('/');
    // A path or a query stays in its endpoint, but each gRPC call sets a path of its own.
    if members.contains(['/', '?']) {
        note(
            "warning: a path or an option in an etcd URL has no effect: put a key prefix into \
             --resource",
        );
    }

    let endpoints = members
        .split(',')
        .map(|member| format!("{scheme}://{member}"));
    let mut node = EtcdNode::new(endpoints);

    if let Some((user, own)) = urls::credentials(url) {
        node = match (own, password) {
            (Some(own), _) => node.user(user, own),
            (None, Some(password)) => password.for_etcd(node, user),
            (None, None) => return Err(password::missing()),
        };
    }
    Ok(certificates.for_etcd(node))
}

#[cfg(test)]
mod tests {
    use redlock_tokio::{IntoNode as _, Tokio};

    use super::*;

    fn name(url: &str, password: &str) -> Result<String, Failure> {
        let node = node(
            &[url.to_owned()],
            Password::from_text(password).as_ref(),
            &Certificates::default(),
        )?;
        Ok(node.into_node(&Tokio::default())?.name().to_string())
    }

    #[test]
    fn members_and_user_are_parsed() {
        assert_eq!(
            name("ETCD://a:2379,b:2379", "").unwrap(),
            "etcd://a:2379,b:2379"
        );
        assert_eq!(
            name("etcd://locker@a:2379", "hunter2").unwrap(),
            "etcd://a:2379"
        );
        assert_eq!(
            name("etcd://locker:hunter2@a:2379/", "").unwrap(),
            "etcd://a:2379"
        );
        assert!(
            name("etcd://locker@a:2379", "")
                .unwrap_err()
                .message
                .contains("REDLOCK_PASSWORD")
        );
        assert!(name("etcd://a", "").unwrap_err().message.contains("port"));
    }

    #[test]
    fn options_are_not_shown_and_a_password_in_them_is_refused() {
        assert_eq!(name("etcd://a:1?token=hunter2", "").unwrap(), "etcd://a:1");

        for (url, words) in [
            ("etcd://a:1?password=hunter2", "REDLOCK_PASSWORD"),
            ("etcd://a?token=hunter2", "port"),
        ] {
            let message = name(url, "").unwrap_err().message;
            assert!(message.contains(words), "{message}");
            assert!(!message.contains("hunter2"), "{message}");
        }
    }
}

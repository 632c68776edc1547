//! Says what to do about a node that fails, in terms of the options of this program.

use redlock_tokio::topology::remedy;
use redlock_tokio::{Cause, CauseKind};

use super::password::{self, Password};
use super::urls;

/// What is known about the options, to explain the failure of a node.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Advice {
    /// What may be wrong with a password.
    suspicion: Option<&'static str>,
    has_tls: bool,
    is_etcd: bool,
}

impl Advice {
    pub(super) fn new(urls: &[String], password: Option<&Password>) -> Self {
        let common = password.map(|password| password.initial.as_str());
        let mut passwords =
            urls.iter().filter_map(|url| urls::credentials(url).and_then(|(_, own)| own).or(common));
        Self {
            suspicion: passwords.find_map(password::suspicion),
            has_tls: urls.iter().any(|url| urls::has_tls(url)),
            is_etcd: urls.iter().any(|url| urls::is_etcd(url)),
        }
    }

    /// Returns what to do about this cause.
    pub(crate) fn remedy(self, cause: &Cause) -> Option<&'static str> {
        // An error of a server speaks for itself. The library would advise to check that the server is a Redis.
        let is_unknown_error = cause.kind() == CauseKind::Server && cause.remedy().is_none();
        self.for_options(cause).or_else(|| (!is_unknown_error).then(|| remedy(cause)))
    }

    /// Returns the advice that the library cannot give, because it concerns an option.
    pub(crate) fn for_options(self, cause: &Cause) -> Option<&'static str> {
        let detail = cause.detail().unwrap_or_default();
        let has = |words: &[&str]| words.iter().any(|word| detail.contains(word));
        if has(&[FAILOVER]) {
            return None;
        }
        if let Some((_, advice)) = BY_TEXT.iter().find(|(words, _)| has(words)) {
            return Some(advice);
        }
        let is_silent = cause.kind() == CauseKind::Timeout || has(&["no connection in time"]);
        let is_cut = cause.kind() == CauseKind::Disconnected
            || has(&["connection reset", "broken pipe", "end of file", "eof"]);
        Some(match cause.kind() {
            CauseKind::Quarantined if !has(&["not known"]) => {
                "a server that has just started gives no lease until --restart-guard is over"
            }
            CauseKind::Rejected if has(&["authentication failed", "WRONGPASS"]) => self.suspicion.unwrap_or(
                "check user and password. A server or sentinel that has no password refuses one too",
            ),
            CauseKind::Server if has(&["unknown command"]) && has(&["GET", "PTTL"]) => {
                "if this is a sentinel, write redis+sentinel://HOST:PORT/NAME"
            }
            CauseKind::Rejected | CauseKind::Server | CauseKind::NotReplicated => return None,
            _ if is_silent && self.has_tls => {
                "check that the server runs, that this port has TLS, and that the firewall lets this client through. \
                 A distant server needs a longer --timeout"
            }
            _ if is_silent => {
                "check that the server runs, and that the firewall lets this client through. A distant server needs a \
                 longer --timeout"
            }
            _ if is_cut && self.has_tls => {
                "check that this port has TLS, and whether the server wants --tls-cert and --tls-key"
            }
            _ if is_cut && self.is_etcd => "if this port has TLS, write etcds://",
            _ if is_cut => "if this port has TLS, begin the URL with rediss in place of redis",
            _ => return None,
        })
    }
}

/// The words of the library while sentinels replace the primary.
pub(crate) const FAILOVER: &str = "a failover is under way";

/// Words in the errors of rustls, servers and the library, and what to do about them.
const BY_TEXT: &[(&[&str], &str)] = &[
    (
        &["UnknownIssuer", "BadSignature"],
        "name the authority of the server's certificate with --tls-ca; the check cannot be turned off",
    ),
    (
        &["CaUsedAsEndEntity"],
        "the server shows the certificate of an authority as its own: give it one with basicConstraints=CA:FALSE",
    ),
    (&["UnsupportedCertVersion"], "give the server a certificate of X.509 version 3, with a subjectAltName"),
    (
        &["not valid for name", "NotValidForName"],
        "use a host that is in the subjectAltName of the server's certificate",
    ),
    (
        &["certificate expired", "certificate not valid yet"],
        "renew the server's certificate, or correct this machine's clock",
    ),
    (
        &["CertificateRequired"],
        "the server wants a certificate of this client: give --tls-cert and --tls-key",
    ),
    (
        &[
            "UnknownCA",
            "BadCertificate",
            "CertificateExpired",
            "CertificateUnknown",
            "UnsupportedCertificate",
        ],
        "the server refuses this client: give --tls-cert and --tls-key with a valid certificate of an authority that it trusts",
    ),
    (&["invalid client config"], "#insecure is not supported: name the server's authority with --tls-ca"),
    (&["frame with invalid size"], "check that this is the port of etcd for clients"),
    (&["knows no primary called"], "end the URL with a name that SENTINEL MASTERS lists"),
    (&["name the port of a sentinel", "DB index is out of range"], "correct the URL"),
    (&["No such file or directory"], "check that the server runs, and the path of its socket"),
    (&["InvalidContentType"], "this port has no TLS: name the one that has"),
    (&["NOAUTH"], "put the password into REDLOCK_PASSWORD, or into a file for --password-file"),
    (
        &["user name is empty"],
        "write the user before the members (USER@), and put the password into REDLOCK_PASSWORD",
    ),
];

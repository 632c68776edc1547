//! Reads and checks the files of `--tls-ca`, `--tls-cert` and `--tls-key`.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::{env, fs, io};

use redlock_driver::on_thread;
#[cfg(feature = "etcd")]
use redlock_etcd::EtcdNode;
use redlock_tokio::Address;
use rustls::RootCertStore;
use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;

use super::pem::{Block, PemFile};
use super::{file, urls};
use crate::args::NodeArgs;
use crate::exit::Failure;
use crate::output::stderr::note;

/// The contents of the files when the program started, in PEM format.
#[derive(Clone, Default)]
pub(super) struct Certificates {
    authority: Option<Vec<u8>>,
    identity: Option<redis::ClientTlsConfig>,
    files: Files,
}

/// The paths of those files that can be read again.
#[derive(Clone, Default, PartialEq, Eq)]
struct Files {
    authority: Option<PathBuf>,
    certificate: Option<PathBuf>,
    key: Option<PathBuf>,
}

impl Certificates {
    /// Reads the files. Their faults would otherwise show only when connecting, and look like those
    /// of the network.
    pub(super) fn from_args(args: &NodeArgs, urls: &[String]) -> Result<Self, Failure> {
        if args.has_tls_files() && !urls.iter().all(|url| urls::has_tls(url)) {
            return Err(Failure::usage(
                "--tls-ca, --tls-cert and --tls-key need URLs with TLS: write rediss://, \
                 rediss+sentinel://, rediss+cluster:// or etcds://",
            ));
        }

        let Some(url) = urls.iter().find(|url| urls::has_tls(url)) else {
            return Ok(Self::default());
        };
        // One URL stands for all, because etcd beside other nodes is refused later. Only the client
        // for Redis uses the system's CAs.
        if !urls::is_etcd(url) {
            check_system_authorities()?;
        } else if args.tls_ca.is_none() {
            return Err(Failure::usage(
                "etcds:// needs --tls-ca, with the CA of the members' certificates",
            ));
        }

        // If another crate enables a second provider, rustls must be told which one to use. A
        // second call has no effect.
        let _ = crypto_provider().install_default();

        let authority = OptionFile::read("--tls-ca", args.tls_ca.as_deref())?;
        let certificate = OptionFile::read("--tls-cert", args.tls_cert.as_deref())?;
        let key = OptionFile::read("--tls-key", args.tls_key.as_deref())?;

        let root_cert = authority.as_ref().map(check_authority).transpose()?;
        let identity = match (&certificate, &key) {
            (Some(certificate), Some(key)) => Some(check_identity(certificate, key)?),
            // Neither is given: clap refuses one without the other.
            _ => None,
        };
        warn_of_unused_blocks([authority.as_ref(), certificate.as_ref()], key.as_ref());

        // A pipe, such as `<(...)` of a shell, can be read only once.
        let regular_file = |path: &Option<PathBuf>| path.clone().filter(|path| path.is_file());
        let files = Files {
            authority: regular_file(&args.tls_ca),
            certificate: regular_file(&args.tls_cert),
            key: regular_file(&args.tls_key),
        };
        Ok(Self {
            authority: root_cert,
            identity,
            files,
        })
    }

    /// Returns an address for which the files are read again for each connection.
    pub(super) fn for_redis(&self, address: Address) -> Address {
        let address = address.set_certificates(redis::TlsCertificates {
            client_tls: self.identity.clone(),
            root_cert: self.authority.clone(),
        });

        let has_files = self.files != Files::default();
        if !has_files {
            return address;
        }

        let initial = self.clone();
        address.set_certificates_provider(move || {
            let initial = initial.clone();
            // On a thread of its own, because a file system that hangs would block renewals.
            async { Ok(on_thread(|| initial.read_again()).await?) }
        })
    }

    /// Returns the current contents. The library checks them, and keeps the previous ones until
    /// they are usable.
    fn read_again(self) -> io::Result<redis::TlsCertificates> {
        let read = |path: Option<PathBuf>| path.as_deref().map(read_pem).transpose();
        let certificate = read(self.files.certificate)?;
        let key = read(self.files.key)?;
        let authority = read(self.files.authority)?;

        // What has come from a pipe keeps its first contents.
        let client_tls = self.identity.map(|initial| redis::ClientTlsConfig {
            client_cert: certificate.unwrap_or(initial.client_cert),
            client_key: key.unwrap_or(initial.client_key),
        });
        Ok(redis::TlsCertificates {
            client_tls,
            root_cert: authority.or(self.authority),
        })
    }

    /// Returns a node for which the files are read again for each connection.
    #[cfg(feature = "etcd")]
    pub(super) fn for_etcd(&self, mut node: EtcdNode) -> EtcdNode {
        if let Some(authority) = &self.authority {
            node = node.authority(authority);
        }
        if let Some(path) = self.files.authority.clone() {
            node = node.authority_provider(move || {
                let path = path.clone();
                on_thread(move || read_pem(&path))
            });
        }

        let Some(identity) = &self.identity else {
            return node;
        };
        let initial = self.clone();
        node.client_certificate(&identity.client_cert, &identity.client_key)
            .client_certificate_provider(move || {
                let initial = initial.clone();
                on_thread(|| {
                    let current = initial.read_again()?.client_tls;
                    let current = current.ok_or(io::ErrorKind::NotFound)?;
                    Ok((current.client_cert, current.client_key))
                })
            })
    }
}

/// Checks the variables that replace the system's authorities. The `redis` crate reads them also if
/// it is given others.
fn check_system_authorities() -> Result<(), Failure> {
    let file = env::var_os("SSL_CERT_FILE").map(|path| ("SSL_CERT_FILE", path.into()));
    let folders = env::var_os("SSL_CERT_DIR").unwrap_or_default();
    let folders = env::split_paths(&folders).filter(|path| !path.as_os_str().is_empty());
    for (name, path) in folders.map(|path| ("SSL_CERT_DIR", path)).chain(file) {
        fs::File::open(&path)
            .map_err(|error| unusable(name, &path, &format!("{error}; correct or unset it")))?;
    }
    Ok(())
}

/// The file that an option names.
struct OptionFile<'a> {
    option: &'static str,
    path: &'a Path,
    pem: PemFile,
}

impl<'a> OptionFile<'a> {
    /// Reads the file of an option, if that is given. Warns of a block that cannot be read.
    fn read(option: &'static str, path: Option<&'a Path>) -> Result<Option<Self>, Failure> {
        let Some(path) = path else {
            return Ok(None);
        };

        let pem = PemFile::read(path).map_err(|error| match error.kind() {
            io::ErrorKind::InvalidData => unusable(option, path, &error.to_string()),
            _ => unusable(option, path, &file::explain(&error)),
        })?;

        // The other blocks may be all that TLS needs, so this is no reason to skip a job.
        if let Some(line) = pem.first_stray_marker() {
            note(&format!(
                "warning: {option} {}: the -----BEGIN or -----END in line {line} is not used: a \
                 block needs both, each on a line of its own, as UTF-8",
                path.display()
            ));
        }
        Ok(Some(Self { option, path, pem }))
    }

    /// Returns its certificates. Fails if it has none.
    fn certificates(&self) -> Result<Vec<CertificateDer<'static>>, Failure> {
        let pem = self.pem.to_bytes();
        match CertificateDer::pem_slice_iter(&pem).collect::<Result<Vec<_>, _>>() {
            Ok(certificates) if !certificates.is_empty() => Ok(certificates),
            _ => Err(self.unusable(
                "it must have a certificate in PEM format (-----BEGIN CERTIFICATE-----), as UTF-8",
            )),
        }
    }

    fn unusable(&self, problem: &str) -> Failure {
        unusable(self.option, self.path, problem)
    }
}

/// Checks the certificates of the CA, and returns them in PEM format.
fn check_authority(file: &OptionFile<'_>) -> Result<Vec<u8>, Failure> {
    let (_, damaged) = RootCertStore::empty().add_parsable_certificates(file.certificates()?);
    if damaged > 0 {
        return Err(file.unusable("a certificate in it is damaged"));
    }
    Ok(file.pem.to_bytes())
}

/// Checks that the client certificate and the key belong together, and returns them in PEM format.
fn check_identity(
    certificate: &OptionFile<'_>,
    key: &OptionFile<'_>,
) -> Result<redis::ClientTlsConfig, Failure> {
    let chain = certificate.certificates()?;
    let client_key = key.pem.to_bytes();
    let parsed = PrivateKeyDer::from_pem_slice(&client_key).map_err(|_| {
        key.unusable("it must have a private key in PEM format, without a passphrase")
    })?;

    match CertifiedKey::from_der(chain, parsed, &crypto_provider()) {
        Ok(_) => Ok(redis::ClientTlsConfig {
            client_cert: certificate.pem.to_bytes(),
            client_key,
        }),
        Err(rustls::Error::InconsistentKeys(_)) => {
            Err(key.unusable("it is not the key of --tls-cert"))
        }
        Err(rustls::Error::InvalidCertificate(error)) => {
            let problem = format!("it must be an X.509 version 3 certificate: {error}");
            Err(certificate.unusable(&problem))
        }
        Err(error) => Err(key.unusable(&error.to_string())),
    }
}

/// Warns of each block that TLS does not use, such as a CRL or a second key. A block that is used
/// from one file may be in the others too, so one file can serve all three options.
fn warn_of_unused_blocks(
    with_certificates: [Option<&OptionFile<'_>>; 2],
    with_key: Option<&OptionFile<'_>>,
) {
    let with_certificates = with_certificates.into_iter().flatten();

    let mut used: BTreeSet<&Block> = BTreeSet::new();
    for file in with_certificates.clone() {
        used.extend(file.pem.blocks().iter().filter(|it| it.is_certificate()));
    }
    if let Some(file) = with_key {
        used.extend(file.pem.blocks().iter().find(|it| it.is_private_key()));
    }

    for file in with_certificates.chain(with_key) {
        let is_unused = |block: &&Block| !used.contains(block) && !block.is_parameters();
        let unused = file.pem.blocks().iter().filter(is_unused);
        let labels: BTreeSet<&str> = unused.map(Block::label).collect();

        for label in &labels {
            note(&format!(
                "warning: {} {}: a block -----BEGIN {label}----- in it is not used: only the \
                 certificates of --tls-ca and --tls-cert and the first key of --tls-key are",
                file.option,
                file.path.display()
            ));
        }
    }
}

/// Reads a file again, and returns its blocks.
fn read_pem(path: &Path) -> io::Result<Vec<u8>> {
    Ok(PemFile::read(path)?.to_bytes())
}

fn unusable(option: &str, path: &Path, problem: &str) -> Failure {
    Failure::usage(format!("{option} {}: {problem}", path.display()))
}

#[allow(
    deprecated,
    reason = "`ring` lacks only post-quantum algorithms, and is much less to build than `aws-lc-rs`"
)]
fn crypto_provider() -> CryptoProvider {
    ring::default_provider()
}

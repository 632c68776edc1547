//! Chooses the blocks that TLS gets from the files of `--tls-ca`, `--tls-cert` and `--tls-key`, and
//! describes the others.
//!
//! A file can be read in two ways: rustls reads its text, and [`PemFile`] finds its blocks. Each
//! accepts files that the other does not. Jobs run with files of both kinds, so a file is refused
//! only if neither way gives what TLS needs.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::RootCertStore;
use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;

use super::file;
use super::pem::{Block, PemFile};
use crate::exit::Failure;

/// The file that an option names.
#[derive(Clone)]
pub(super) struct OptionFile {
    option: &'static str,
    path: PathBuf,
    is_regular: bool,
    pem: Arc<PemFile>,
}

/// The files of the client certificate and of its key.
#[derive(Clone)]
pub(super) struct IdentityFiles {
    pub(super) certificate: OptionFile,
    pub(super) key: OptionFile,
}

/// Why rustls cannot use a certificate.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Defect {
    /// It is not base64, or a part of it is missing.
    Damaged,
    /// It is complete, and a server with another TLS library may accept it.
    Unparsable,
}

impl OptionFile {
    pub(super) fn read(option: &'static str, path: &Path) -> Result<Self, Failure> {
        let pem =
            PemFile::read(path).map_err(|error| unusable(option, path, &file::explain(&error)))?;

        Ok(Self {
            option,
            path: path.to_owned(),
            is_regular: path.is_file(),
            pem: Arc::new(pem),
        })
    }

    /// Returns whether the file can be read again. A pipe, such as `<(...)` of a shell, cannot.
    pub(super) const fn is_regular(&self) -> bool {
        self.is_regular
    }

    /// Checks the certificates of the CA, and returns them in PEM format.
    pub(super) fn authority(&self) -> Result<Vec<u8>, Failure> {
        let Some(in_text) = certificates_in(self.pem.text()) else {
            if let Some(problem) = self.first_defect() {
                return Err(self.unusable(&problem));
            }
            return self.certificate_blocks();
        };

        // The text is usable, but rustls skips the certificates that are joined without a newline.
        let mut pem = self.pem.text().to_vec();
        for block in self.certificates() {
            let is_skipped = decode(block).is_some_and(|found| !in_text.contains(&found));
            if is_skipped {
                pem.extend(block.to_bytes());
            }
        }
        Ok(pem)
    }

    /// Reads the file again, and returns its certificates as [`authority`](Self::authority) does.
    pub(super) fn current_authority(&self) -> Result<Vec<u8>, Failure> {
        self.read_certificates_again()?.authority()
    }

    /// Returns the file with its current contents. A pipe keeps its first contents.
    fn read_again(&self) -> Result<Self, Failure> {
        if !self.is_regular {
            return Ok(self.clone());
        }
        Self::read(self.option, &self.path)
    }

    /// Reads a file of certificates again. Fails if it seems to be half written, because the
    /// certificate that is cut off may be one that the connection needs.
    fn read_certificates_again(&self) -> Result<Self, Failure> {
        let current = self.read_again()?;

        let was_whole = self.pem.first_unfinished_block().is_none();
        if was_whole
            && let Some(line) = current.pem.first_unfinished_block()
            && certificates_in(current.pem.text()).is_none()
        {
            return Err(current.unusable(&has_no_end(line)));
        }
        Ok(current)
    }

    /// Checks the certificate of the client and its chain, and returns them in PEM format.
    fn chain(&self) -> Result<Vec<u8>, Failure> {
        for (index, block) in self.certificates().enumerate() {
            let Some(defect) = Defect::of(block) else {
                continue;
            };

            // rustls parses the first certificate. Only the server parses the others.
            let is_left_to_server = index > 0 && defect == Defect::Unparsable;
            if !is_left_to_server {
                return Err(self.unusable(&defect.describe(block)));
            }
        }
        self.certificate_blocks()
    }

    /// Returns the blocks that are certificates. Fails if there is none.
    fn certificate_blocks(&self) -> Result<Vec<u8>, Failure> {
        let pem: Vec<_> = self.certificates().flat_map(Block::to_bytes).collect();
        if pem.is_empty() {
            return Err(
                self.lacks("a certificate in PEM format (-----BEGIN CERTIFICATE-----), as UTF-8")
            );
        }
        Ok(pem)
    }

    /// Describes the first certificate that rustls cannot use.
    fn first_defect(&self) -> Option<String> {
        self.certificates()
            .find_map(|block| Some(Defect::of(block)?.describe(block)))
    }

    /// Describes the markers that belong to no whole block.
    fn incomplete_blocks(&self) -> Vec<String> {
        let unfinished = self.pem.first_unfinished_block().map(has_no_end);
        let stray = self.pem.first_stray_marker().map(|line| {
            format!(
                "the -----BEGIN or -----END in line {line} is not used: a block needs both, each \
                 on a line of its own, as UTF-8"
            )
        });
        unfinished.into_iter().chain(stray).collect()
    }

    /// Describes the whole blocks that are not among the `used` ones, once for each label.
    fn unused_blocks(&self, used: &BTreeSet<Vec<u8>>) -> Vec<String> {
        let is_unused =
            |block: &&Block| !block.is_parameters() && !used.contains(&block.to_bytes());
        let labels: BTreeSet<_> = self.blocks().filter(is_unused).map(Block::label).collect();

        let describe = |label| {
            format!(
                "a block -----BEGIN {label}----- in it is not used: only the certificates of \
                 --tls-ca and --tls-cert and the first key of --tls-key are"
            )
        };
        labels.into_iter().map(describe).collect()
    }

    fn blocks(&self) -> impl Iterator<Item = &Block> {
        self.pem.blocks().iter()
    }

    fn certificates(&self) -> impl Iterator<Item = &Block> {
        self.blocks().filter(|block| block.is_certificate())
    }

    fn first_key(&self) -> Option<&Block> {
        self.blocks().find(|block| block.is_private_key())
    }

    /// Creates the error for a file without the `needed` block, which may be an incomplete one.
    fn lacks(&self, needed: &str) -> Failure {
        let mut parts = vec![format!("it must have {needed}")];
        parts.extend(self.incomplete_blocks());
        self.unusable(&parts.join("; "))
    }

    fn unusable(&self, problem: &str) -> Failure {
        unusable(self.option, &self.path, problem)
    }
}

impl IdentityFiles {
    /// Checks that the certificate and the key belong together, and returns them in PEM format.
    pub(super) fn identity(&self) -> Result<redis::ClientTlsConfig, Failure> {
        // The error for the blocks is the one to report, because it can name a line.
        self.identity_in_blocks()
            .or_else(|failure| self.identity_in_text().map_err(|_| failure))
    }

    /// Reads both files again, and returns their [`identity`](Self::identity).
    pub(super) fn current_identity(&self) -> Result<redis::ClientTlsConfig, Failure> {
        let current = Self {
            certificate: self.certificate.read_certificates_again()?,
            key: self.key.read_again()?,
        };
        current.identity()
    }

    fn identity_in_blocks(&self) -> Result<redis::ClientTlsConfig, Failure> {
        self.checked(redis::ClientTlsConfig {
            client_cert: self.certificate.chain()?,
            client_key: self
                .key
                .first_key()
                .map(Block::to_bytes)
                .unwrap_or_default(),
        })
    }

    fn identity_in_text(&self) -> Result<redis::ClientTlsConfig, Failure> {
        self.checked(redis::ClientTlsConfig {
            client_cert: self.certificate.pem.text().to_vec(),
            client_key: self.key.pem.text().to_vec(),
        })
    }

    /// Returns `identity` if rustls accepts it.
    fn checked(&self, identity: redis::ClientTlsConfig) -> Result<redis::ClientTlsConfig, Failure> {
        let Self { certificate, key } = self;

        let chain = CertificateDer::pem_slice_iter(&identity.client_cert)
            .collect::<Result<_, _>>()
            .map_err(|_| certificate.unusable("a certificate in it is damaged"))?;
        let parsed = PrivateKeyDer::from_pem_slice(&identity.client_key)
            .map_err(|_| key.lacks("a private key in PEM format, without a passphrase"))?;

        match CertifiedKey::from_der(chain, parsed, &crypto_provider()) {
            Ok(_) => Ok(identity),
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
}

impl Defect {
    fn of(block: &Block) -> Option<Self> {
        if decode(block).is_some() {
            return None;
        }

        match CertificateDer::from_pem_slice(&block.to_bytes()) {
            Ok(der) if has_declared_length(&der) => Some(Self::Unparsable),
            _ => Some(Self::Damaged),
        }
    }

    fn describe(self, block: &Block) -> String {
        let line = block.line();
        match self {
            Self::Damaged => format!("the certificate in line {line} is damaged"),
            Self::Unparsable => format!("rustls cannot parse the certificate in line {line}"),
        }
    }
}

/// Describes all that TLS does not use, such as a CRL or a second key. A block that is used from
/// one file may be in the others too, so one file can serve all three options.
pub(super) fn notes(
    authority: Option<&OptionFile>,
    identity: Option<&IdentityFiles>,
) -> Vec<String> {
    let certificate = identity.map(|files| &files.certificate);
    let key = identity.map(|files| &files.key);
    let with_certificates = authority.into_iter().chain(certificate);

    let mut used = BTreeSet::new();
    for file in with_certificates.clone() {
        used.extend(file.certificates().map(Block::to_bytes));
    }
    used.extend(key.and_then(OptionFile::first_key).map(Block::to_bytes));

    let mut notes = Vec::new();
    for file in with_certificates.chain(key) {
        let mut problems = file.incomplete_blocks();
        problems.extend(file.first_defect());
        problems.extend(file.unused_blocks(&used));

        let name_file = |problem: &String| describe(file.option, &file.path, problem);
        notes.extend(problems.iter().map(name_file));
    }
    notes
}

/// Creates the error for the file of an option or a variable.
pub(super) fn unusable(option: &str, path: &Path, problem: &str) -> Failure {
    Failure::usage(describe(option, path, problem))
}

#[allow(
    deprecated,
    reason = "`ring` lacks only post-quantum algorithms, and is much less to build than `aws-lc-rs`"
)]
pub(super) fn crypto_provider() -> CryptoProvider {
    ring::default_provider()
}

fn describe(option: &str, path: &Path, problem: &str) -> String {
    format!("{option} {}: {problem}", path.display())
}

fn has_no_end(line: usize) -> String {
    format!("the block that begins in line {line} has no end")
}

/// Returns the certificates that rustls finds in a text. Returns `None` if it finds none, or cannot
/// parse one.
fn certificates_in(pem: &[u8]) -> Option<Vec<CertificateDer<'static>>> {
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem).collect();
    let certificates = found.ok()?;

    let (whole, damaged) = RootCertStore::empty().add_parsable_certificates(certificates.clone());
    (whole > 0 && damaged == 0).then_some(certificates)
}

/// Returns the certificate of a block, if rustls can parse it.
fn decode(block: &Block) -> Option<CertificateDer<'static>> {
    certificates_in(&block.to_bytes())?.pop()
}

/// Returns whether a certificate is as long as its first bytes say.
fn has_declared_length(der: &[u8]) -> bool {
    // In DER, 0x30 begins a sequence, and 0x80 + N says that its length has N bytes.
    match der {
        [0x30, 0x81, length, content @ ..] => content.len() == usize::from(*length),
        [0x30, 0x82, high, low, content @ ..] => {
            content.len() == usize::from(u16::from_be_bytes([*high, *low]))
        }
        _ => false,
    }
}

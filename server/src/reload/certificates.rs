//! The facts about the certificates in use, for reloads, notices and metrics.

use std::time::SystemTime;

/// The period in which a certificate is valid, by the wall clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Validity {
    pub(crate) start: SystemTime,
    pub(crate) end: SystemTime,
}

impl Validity {
    /// Returns half a sentence if `now` is outside the period.
    pub(crate) fn fault(self, now: SystemTime) -> Option<String> {
        let [start, end] = [self.start, self.end].map(humantime::format_rfc3339_seconds);
        if self.end < now {
            Some(format!("expired at {end}"))
        } else {
            (now < self.start).then(|| format!("is not valid before {start}"))
        }
    }
}

/// The certificates in one file.
#[derive(Clone, Debug, Default)]
pub struct CertificateFile {
    /// The flag that names the file, without its dashes.
    pub(crate) flag: &'static str,
    /// Those whose expiry makes connections fail.
    pub(crate) needed: Vec<Validity>,
    /// The rest of a chain, such as a cross-signature, which may expire without harm.
    pub(crate) others: Vec<Validity>,
    /// More about the chain, if it is the one for clients.
    pub(crate) served: Option<ServedChain>,
}

impl CertificateFile {
    /// Marks the certificates with this period as needed.
    pub(crate) fn require(&mut self, period: Validity) {
        (self.needed).extend(self.others.extract_if(.., |one| *one == period));
    }

    /// Keeps the direct issuer needed if it was in `old`, so that a reload cannot hide its expiry.
    pub(super) fn inherit(&mut self, old: &[Self]) {
        if let Some(issuer) = self.served.as_ref().and_then(ServedChain::issuer)
            && old.iter().any(|file| file.needed.contains(&issuer))
        {
            self.require(issuer);
        }
    }

    /// Returns the periods whose ends are reported.
    pub(crate) fn watched(&self, now: SystemTime) -> impl Iterator<Item = Validity> {
        let others = self.others.iter().filter(move |one| now <= one.end);
        self.needed.iter().chain(others).copied()
    }
}

/// The chain that clients get. A node cannot verify it, because it does not know their CAs.
#[derive(Clone, Debug)]
pub(crate) struct ServedChain {
    pub(crate) own: Validity,
    /// The periods of its issuer, of that one's issuer and so on, as far as they are in the chain.
    pub(crate) issuers: Vec<Validity>,
    /// The entries of its `subjectAltName`, as they are encoded.
    pub(crate) names: Vec<Vec<u8>>,
    /// True if they cover the node's client address. A single server does not know its own.
    pub(crate) has_own_host: bool,
    /// Half a sentence on why the command line refuses it at the node's own address.
    pub(crate) mismatch: Option<&'static str>,
}

impl ServedChain {
    pub(crate) fn among(files: &[CertificateFile]) -> Option<&Self> {
        files.iter().find_map(|file| file.served.as_ref())
    }

    fn issuer(&self) -> Option<Validity> {
        self.issuers.first().copied()
    }

    /// Refuses to replace `old` if that would bring in a certificate that is not valid now.
    pub(super) fn check_replaces(&self, old: &Self, now: SystemTime) -> Result<(), String> {
        if let Some(fault) = self.own.fault(now).filter(|_| self.own != old.own) {
            return Err(format!(
                "the new certificate {fault}, and will be loaded then: are the clocks of this \
                 machine and of the CA right?"
            ));
        }
        match self.issuer().and_then(|issuer| issuer.fault(now)) {
            Some(fault) if self.issuer() != old.issuer() => Err(format!(
                "the new certificate's issuer {fault}: replace it in the chain, or remove it if no \
                 client needs it"
            )),
            _ => Ok(()),
        }
    }
}

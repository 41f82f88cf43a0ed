//! Metrics of client connections, and the log lines about clients that fail.
//!
//! Every failure of a client comes through [`ServerMetrics::record`]. It is always counted, and
//! logged at most once a second for each kind (see [`LogLimiter`]), with the client's address and
//! the number of lines that were dropped. What a client *sent* is never logged: it may be a secret,
//! or half of one.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use rustls::AlertDescription;
use support::log_limiter::LogLimiter;
use support::metrics::Counter;
use wire::{AuthToken, Reason};

use super::connection_quotas::{ConnectionQuotas, CountedConnection};
use crate::identities::Identities;

/// Counts of connections, by what became of them.
#[derive(Debug, Default)]
pub struct ServerMetrics {
    /// Connections that got a slot.
    pub connections: Counter,
    /// Connections that found every regular slot taken.
    pub turned_away: Counter,
    /// Handshakes that ended because the client did not speak TLS, or no version that is accepted.
    pub failed_tls: Counter,
    /// Handshakes that ended because the digest did not match.
    pub failed_auth: Counter,
    /// Handshakes that ended because a line was too long.
    pub failed_line: Counter,
    /// Handshakes that took too long.
    pub failed_deadline: Counter,
    /// Handshakes that were evicted because another client needed the slot.
    pub failed_evicted: Counter,
    /// Handshakes that ended with the connection.
    pub failed_lost: Counter,
    /// Sessions that began.
    pub sessions: Counter,
    /// Sessions that were closed for a malformed frame.
    pub malformed: Counter,
    /// Sessions that were closed because their client did not read.
    pub slow: Counter,
    /// Sessions that were closed because of a defect of the server.
    pub panicked: Counter,
    /// The connections of each named identity.
    pub by_identity: ConnectionQuotas,
    /// Connections to the client or HTTP port that proved a token, and so accepted the certificate.
    pub(crate) authenticated: Counter,
    /// TLS handshakes in which the client refused the certificate.
    pub(crate) certificate_refusals: Counter,
    turned_away_log: LogLimiter,
    quota_log: LogLimiter,
    handshake_log: LogLimiter,
    session_log: LogLimiter,
    panic_log: LogLimiter,
}

/// Reasons why a client was refused, or its connection ended before its time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ClientFailure {
    /// Every slot is taken.
    TurnedAway,
    /// The client does not speak TLS, or no version that is accepted.
    Tls,
    /// The digest does not match.
    Auth,
    /// A line of the handshake is too long.
    Line,
    /// The handshake took too long.
    HandshakeTimeout,
    /// Another client needed the slot of this handshake.
    Evicted,
    /// The connection ended in its handshake. Common: port scans and probes do nothing else.
    Lost,
    /// The system has no random bytes for the challenge.
    NoRandomness,
    /// A frame is malformed.
    Malformed(Reason),
    /// The client does not read.
    Slow,
    /// The task of the session panicked, which is no fault of the client.
    Panicked,
}

impl ServerMetrics {
    /// Counts a connection of `client` for its identity, as [`ConnectionQuotas::admit`] does, and
    /// may log that it has found the quota reached.
    pub(crate) fn count_for_identity(
        &self,
        client: SocketAddr,
        identities: &Identities,
        token: &AuthToken,
        may_use_spare: bool,
    ) -> Result<Option<CountedConnection>, Arc<str>> {
        self.authenticated.add_one();
        let counted = self.by_identity.admit(identities, token, may_use_spare);
        let over_quota = match &counted {
            Ok(counted) => counted.as_ref().and_then(CountedConnection::over_quota),
            Err(identity) => Some(&**identity),
        };
        if let Some(identity) = over_quota
            && let Some(dropped) = self.quota_log.admit()
        {
            let reason = "max_connections";
            tracing::warn!(identity, %client, reason, dropped, "a connection is denied");
        }
        counted
    }

    /// Counts a failed TLS handshake if the client blames the certificate. An unknown CA does not
    /// count, because any stranger reports that.
    pub(crate) fn count_if_certificate_refused(&self, error: &io::Error) {
        use AlertDescription::{
            BadCertificate, CertificateExpired, CertificateUnknown, DecryptError,
            UnsupportedCertificate,
        };
        if let Some(rustls::Error::AlertReceived(
            BadCertificate
            | CertificateExpired
            | CertificateUnknown
            | DecryptError
            | UnsupportedCertificate,
        )) = error.get_ref().and_then(|cause| cause.downcast_ref())
        {
            self.certificate_refusals.add_one();
        }
    }

    /// Counts a failure of `client`, and may log it.
    pub(crate) fn record(&self, client: SocketAddr, failure: ClientFailure) {
        use ClientFailure as F;
        const HANDSHAKE: &str = "a client failed its handshake";
        const TURNED_AWAY: &str = "a client was turned away";
        const CUT_OFF: &str = "a client was cut off";

        let (counter, log, message) = match failure {
            F::Tls => (&self.failed_tls, &self.handshake_log, HANDSHAKE),
            F::Auth => (&self.failed_auth, &self.handshake_log, HANDSHAKE),
            F::Line => (&self.failed_line, &self.handshake_log, HANDSHAKE),
            F::HandshakeTimeout => (&self.failed_deadline, &self.handshake_log, HANDSHAKE),
            F::Evicted => (&self.failed_evicted, &self.handshake_log, HANDSHAKE),
            F::NoRandomness => (&self.failed_lost, &self.handshake_log, HANDSHAKE),
            F::Lost => return self.failed_lost.add_one(),
            F::TurnedAway => (&self.turned_away, &self.turned_away_log, TURNED_AWAY),
            F::Malformed(_) => (&self.malformed, &self.session_log, CUT_OFF),
            F::Slow => (&self.slow, &self.session_log, CUT_OFF),
            F::Panicked => (&self.panicked, &self.panic_log, CUT_OFF),
        };
        counter.add_one();
        let Some(dropped) = log.admit() else { return };
        let reason = failure.reason();
        match failure {
            F::Panicked => tracing::error!(%client, reason, dropped, "{message}"),
            F::TurnedAway | F::NoRandomness => {
                tracing::warn!(%client, reason, dropped, "{message}");
            }
            _ => tracing::info!(%client, reason, dropped, "{message}"),
        }
    }
}

impl ClientFailure {
    /// Returns the reason as the log names it.
    fn reason(self) -> &'static str {
        match self {
            Self::TurnedAway => "every slot is taken",
            Self::Tls => "tls",
            Self::Auth => "auth",
            Self::Line => "line",
            Self::HandshakeTimeout => "deadline",
            Self::Evicted => "pushed out",
            Self::Lost => "lost",
            Self::NoRandomness => "no random bytes",
            Self::Malformed(reason) => reason.as_str(),
            Self::Slow => "it did not read",
            Self::Panicked => "the task of its session panicked",
        }
    }
}

//! Encodes and decodes the requests for sticky grants and runs.

mod form;
mod types;

pub use self::form::StickForm;
pub use self::types::{
    HOLDER_NAME_BYTES_MAX, HolderName, HolderNameError, RECORD_HOLDER, RunKey, RunKeyError,
    RunStep, STICKY_GRANTS_MAX, STICKY_SECONDS_MAX, StickyLease, StickyLeaseError,
};
use crate::claim_types::{CLAIM_BYTES, Claim, Label};
use crate::claims::ClaimedAcquire;
use crate::framing::{Frame, encode};
use crate::reason::Reason;
use crate::types::{Key, Owner, Token};

/// The fields of an acquire whose grant is to become sticky.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Named {
    /// The acquire of the short grant.
    pub acquire: ClaimedAcquire,
    /// The name that must not hold the key already.
    pub holder: HolderName,
}

/// The fields of a request that extends a sticky grant, or makes one of a short grant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stick {
    /// The time for which the grant is to last from now on. `None` stands for the grant's own
    /// lease, and is valid only without `short`.
    pub lease: Option<StickyLease>,
    /// The client's number for this request; the reply repeats it.
    pub owner: Owner,
    /// The short grant to convert; `None` in a renewal. See [`StickForm`](StickForm).
    pub short: Option<(Token, Claim)>,
    /// The lock's name.
    pub key: Key,
    /// The name to which the sticky grant belongs.
    pub holder: HolderName,
    /// The new label; `None` keeps the old one.
    pub label: Option<Label>,
}

/// The fields of a release by name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unstick {
    /// The client's number for this request; the reply repeats it.
    pub owner: Owner,
    /// The token that the grant must have. The frame has 0 for `None`.
    pub token: Option<Token>,
    /// The lock's name.
    pub key: Key,
    /// The name to which the sticky grant belongs.
    pub holder: HolderName,
}

/// The fields of a step of a run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Run {
    /// The step.
    pub step: RunStep,
    /// The time for which the record is kept. It must have an end.
    pub remember: StickyLease,
    /// The client's number for this request; the reply repeats it.
    pub owner: Owner,
    /// The runner's grant of the job's key.
    pub token: Token,
    /// The claim that the grant was made under.
    pub claim: Claim,
    /// The job and the id.
    pub key: RunKey,
    /// The label of the record.
    pub label: Label,
}

/// The key of a body, its second word and, if there is a second space, the label.
type Words<'a> = (Key, &'a [u8], Option<&'a [u8]>);

fn words<'a>(frame: &Frame<'a>) -> Result<Words<'a>, Reason> {
    let mut parts = frame.body.splitn(3, |byte| *byte == b' ');
    let key = Key::from_bytes(parts.next().unwrap_or_default()).map_err(|_| Reason::BadKey)?;
    Ok((key, parts.next().unwrap_or_default(), parts.next()))
}

fn holder(bytes: &[u8]) -> Result<HolderName, Reason> {
    HolderName::from_bytes(bytes).map_err(|_| Reason::BadHolder)
}

fn label(bytes: &[u8]) -> Result<Label, Reason> {
    Label::from_bytes(bytes).map_err(|_| Reason::BadLabel)
}

/// Returns the space that precedes a label, unless the label is empty.
pub(crate) fn space_before(label: &Label) -> &'static [u8] {
    if label.as_str().is_empty() { b"" } else { b" " }
}

impl Named {
    pub(crate) fn decode(frame: Frame<'_>) -> Result<Self, Reason> {
        let (acquire, holder) = ClaimedAcquire::decode_with(frame, |frame| {
            let (key, name, text) = words(frame)?;
            let holder = holder(name)?;
            Ok((key, label(text.unwrap_or_default())?, holder))
        })?;
        Ok(Self { acquire, holder })
    }

    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        let holder = self.holder.as_str().as_bytes();
        self.acquire.encode_with(b'n', [b" ", holder], out);
    }
}

impl Stick {
    pub(crate) fn decode(mut frame: Frame<'_>) -> Result<Self, Reason> {
        let seconds = Some(u32::from_be_bytes(frame.bytes())).filter(|seconds| *seconds != 0);
        let lease = seconds.map(StickyLease::try_from).transpose();
        let lease = lease.map_err(|_| Reason::BadLease)?;
        let (owner, token) = (frame.owner(), frame.token());
        let short = match (token.get(), frame.claim()) {
            (0, Err(_)) => None,
            _ if lease.is_none() => return Err(Reason::BadLease),
            (0, Ok(_)) => return Err(Reason::BadRequest),
            (_, claim) => Some((token, claim?)),
        };
        let (key, name, text) = words(&frame)?;
        Ok(Self {
            lease,
            owner,
            short,
            key,
            holder: holder(name)?,
            label: text.map(label).transpose()?,
        })
    }

    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        let short = self
            .short
            .map(|(token, claim)| (token.get(), claim.to_bytes()));
        let (token, claim) = short.unwrap_or((0, [0; CLAIM_BYTES]));
        let parts: [&[u8]; 9] = [
            &self.lease.map_or(0, u32::from).to_be_bytes(),
            &self.owner.0.to_be_bytes(),
            &token.to_be_bytes(),
            &claim,
            self.key.as_bytes(),
            b" ",
            self.holder.as_str().as_bytes(),
            if self.label.is_some() { b" " } else { b"" },
            self.label.as_ref().map_or("", Label::as_str).as_bytes(),
        ];
        encode(b's', &parts, out);
    }
}

impl Unstick {
    pub(crate) fn decode(mut frame: Frame<'_>) -> Result<Self, Reason> {
        let (owner, token) = (frame.owner(), frame.token());
        let (key, name, None) = words(&frame)? else {
            return Err(Reason::BadHolder);
        };
        Ok(Self {
            owner,
            token: Some(token).filter(|token| token.get() != 0),
            key,
            holder: holder(name)?,
        })
    }

    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        let parts: [&[u8]; 5] = [
            &self.owner.0.to_be_bytes(),
            &self.token.map_or(0, Token::get).to_be_bytes(),
            self.key.as_bytes(),
            b" ",
            self.holder.as_str().as_bytes(),
        ];
        encode(b'x', &parts, out);
    }
}

impl Run {
    pub(crate) fn decode(mut frame: Frame<'_>) -> Result<Self, Reason> {
        let step = match frame.byte() {
            1 => RunStep::Begin,
            2 => RunStep::BeginAtMostOnce,
            3 => RunStep::Finish,
            _ => return Err(Reason::BadRequest),
        };
        let remember = StickyLease::from_seconds(u32::from_be_bytes(frame.bytes()).into());
        let remember = remember.map_err(|_| Reason::BadLease)?;
        let (owner, token, claim) = (frame.owner(), frame.token(), frame.claim()?);
        let (job, id, text) = words(&frame)?;
        let id = std::str::from_utf8(id).map_err(|_| Reason::BadKey)?;
        Ok(Self {
            step,
            remember,
            owner,
            token,
            claim,
            key: RunKey::new(job, id).map_err(|_| Reason::BadKey)?,
            label: label(text.unwrap_or_default())?,
        })
    }

    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        let parts: [&[u8]; 10] = [
            &[self.step as u8],
            &u32::from(self.remember).to_be_bytes(),
            &self.owner.0.to_be_bytes(),
            &self.token.get().to_be_bytes(),
            &self.claim.to_bytes(),
            self.key.job().as_bytes(),
            b" ",
            self.key.id().as_bytes(),
            space_before(&self.label),
            self.label.as_str().as_bytes(),
        ];
        encode(b'u', &parts, out);
    }
}

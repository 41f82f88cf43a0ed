//! Parses the commands of [`scripts`](super::scripts) into requests. The simulation uses the same
//! commands.

use std::collections::BTreeMap;
use std::error::Error;
use std::str::FromStr;

use wire::{
    Acquire, Attributes, Envelope, Key, Lease, Limit, Named, Owner, Release, Renew, Request, Run,
    RunKey, RunStep, Stick, StickForm, StickyLease, Token, Unstick, Version, Wait, Watch, Withdraw,
};

use crate::testscripts::claim;

pub(super) type Outcome<T> = Result<T, Box<dyn Error>>;

type Arguments<'a> = BTreeMap<&'a str, &'a str>;

/// Returns the request for the command `name`. By default, a watch waits for a change after the
/// version `seen`. Further arguments become attributes, with `yes` for a flag.
pub(super) fn parse(
    name: &str,
    key: Key,
    args: &mut Arguments,
    seen: Version,
) -> Outcome<Envelope<Request>> {
    let (wait, owner) = (
        Wait(number(args, "wait", 0)?),
        Owner(number(args, "owner", 0)?),
    );
    let lease = Lease::from_seconds(number(args, "lease", 10)?)?;
    let token = Token::new(number(args, "token", 0)?);
    let claim = args.remove("claim").map(str::parse).transpose()?.map(claim);
    let holder = args.remove("holder").map(str::parse).transpose()?;
    let label = args.remove("label").map(str::parse).transpose()?;
    let seconds = match args.remove("seconds") {
        Some("forever") => Some(StickyLease::FOREVER),
        Some(seconds) => Some(StickyLease::from_seconds(seconds.parse()?)?),
        None => None,
    };
    let unnamed = "a holder is missing";
    let request = match (name, claim) {
        ("stick" | "acquire_by_name" | "look_up", claim) => Request::Stick(Box::new(Stick {
            lease: seconds,
            owner,
            short: match name {
                "stick" => claim.map(|claim| (token, claim)),
                "look_up" => StickForm::LookUp.short(),
                _ => StickForm::Acquire(Limit::new(number(args, "limit", 1)?)?).short(),
            },
            key,
            holder: holder.ok_or(unnamed)?,
            label,
        })),
        ("unstick", None) => Request::Unstick(Box::new(Unstick {
            owner,
            token: Some(token).filter(|token| token.get() != 0),
            key,
            holder: holder.ok_or(unnamed)?,
        })),
        ("begin" | "begin_once" | "finish", Some(claim)) => Request::Run(Box::new(Run {
            step: match name {
                "begin" => RunStep::Begin,
                "begin_once" => RunStep::BeginAtMostOnce,
                _ => RunStep::Finish,
            },
            remember: seconds.unwrap_or(StickyLease::from_seconds(100)?),
            owner,
            token,
            claim,
            key: RunKey::new(key, args.remove("id").unwrap_or_default())?,
            label: label.unwrap_or_default(),
        })),
        ("acquire", None) => Request::Acquire(Acquire {
            wait,
            lease,
            owner,
            key,
        }),
        ("acquire", Some(claim)) => {
            let acquire = wire::ClaimedAcquire {
                wait,
                lease,
                owner,
                limit: Limit::new(number(args, "limit", 1)?)?,
                claim,
                attempt: number(args, "attempt", 1)?,
                key,
                label: label.unwrap_or_default(),
            };
            match holder {
                Some(holder) => Request::Named(Box::new(Named { acquire, holder })),
                None => Request::Claim(acquire),
            }
        }
        ("release", None) => Request::Release(Release { token, key }),
        ("renew", Some(claim)) => Request::Renew(Renew {
            lease,
            owner,
            token,
            claim,
            key,
        }),
        ("withdraw", Some(claim)) => {
            let token = Some(token).filter(|token| token.get() != 0);
            Request::Withdraw(Withdraw {
                owner,
                token,
                claim,
                key,
            })
        }
        ("watch", None) => {
            let after = Version(number(args, "after", seen.0)?);
            Request::Watch(Watch {
                wait,
                owner,
                after,
                key,
            })
        }
        _ => return Err(format!("{name} needs a claim, or takes none").into()),
    };
    let mut attributes = Attributes::default();
    for (name, value) in args {
        // In a script, `late` is the delay of the request itself.
        let name = name.strip_prefix("call_").unwrap_or(name);
        attributes.push(name, if *value == "yes" { "" } else { value })?;
    }
    Ok(Envelope::new(request, attributes))
}

fn number<T: FromStr>(args: &mut Arguments, name: &str, default: T) -> Result<T, T::Err> {
    args.remove(name).map_or(Ok(default), str::parse)
}

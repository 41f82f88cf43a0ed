//! The fields of a JSON body or a query. Every error names its field and never quotes the value,
//! which may be a secret.

use std::fmt::Display;
use std::ops::RangeInclusive;

use axum::extract::Query;
use hyper::Uri;
use serde_json::{Map, Value};
use wire::Wait;
use wire::level3::{CLAIM_BYTES, Claim, HOLDERS_MAX, Limit};

use super::problem::{Code, Problem};

/// Most characters of an unknown field's name that an error repeats.
const NAME_CHARS_MAX: usize = 24;

/// The lease of a request that names none.
pub(super) const LEASE_SECONDS_DEFAULT: u8 = 30;

/// The fields of one request.
pub(super) struct Fields {
    values: Map<String, Value>,
    /// In a query, numbers are text too.
    is_query: bool,
}

impl Fields {
    /// Reads a JSON object that has no other fields than `known`.
    pub(super) fn of_body(body: &[u8], known: &[&str]) -> Result<Self, Problem> {
        match serde_json::from_slice(body) {
            Ok(Value::Object(values)) => Self::new(values, false, known),
            Ok(_) => Err(bad("the body must be a JSON object")),
            Err(error) => Err(bad(format_args!("the body is not valid JSON: {error}"))),
        }
    }

    /// Reads a query that has no other parameters than `known`.
    pub(super) fn of_query(uri: &Uri, known: &[&str]) -> Result<Self, Problem> {
        let pairs = Query::<Vec<(String, String)>>::try_from_uri(uri);
        let Query(pairs) = pairs.map_err(|_| bad("the query is malformed"))?;
        // The parser replaces invalid UTF-8, which would turn one key into another.
        let raw = uri.query().unwrap_or_default().to_ascii_uppercase();
        let sent = raw.matches("%EF%BF%BD").count() + raw.matches('\u{fffd}').count();
        let decoded = pairs.iter().flat_map(|(_, text)| text.matches('\u{fffd}'));
        if decoded.count() > sent {
            return Err(bad("the query is not UTF-8"));
        }
        let count = pairs.len();
        let values: Map<_, _> = pairs
            .into_iter()
            .map(|(name, text)| (name, text.into()))
            .collect();
        if values.len() < count {
            return Err(bad("the query repeats a parameter"));
        }
        Self::new(values, true, known)
    }

    fn new(values: Map<String, Value>, is_query: bool, known: &[&str]) -> Result<Self, Problem> {
        let Some(unknown) = values.keys().find(|name| !known.contains(&name.as_str())) else {
            return Ok(Self { values, is_query });
        };
        let (name, known) = (unknown.chars().take(NAME_CHARS_MAX), known.join(", "));
        let name = String::from_iter(name);
        Err(bad(format_args!(
            "unknown field {name:?}; the fields are {known}"
        )))
    }

    /// Returns true if the request has this field.
    pub(super) fn has(&self, name: &str) -> bool {
        self.values.contains_key(name)
    }

    /// Returns true if the field is this string.
    pub(super) fn is(&self, name: &str, text: &str) -> bool {
        self.values.get(name).is_some_and(|value| value == text)
    }

    /// Refuses a request that has the field `name` and one of `others`.
    pub(super) fn exclude(&self, name: &str, others: &[&str]) -> Result<(), Problem> {
        match others
            .iter()
            .find(|other| self.has(name) && self.has(other))
        {
            Some(other) => Err(bad(format_args!("`{other}` cannot be used with `{name}`"))),
            None => Ok(()),
        }
    }

    /// Returns the field `wait`, or its default.
    pub(super) fn wait(&self) -> Result<Wait, Problem> {
        Ok(Wait(self.number("wait", 0..=u8::MAX)?.unwrap_or(0)))
    }

    /// Returns the field `limit`, or its default.
    pub(super) fn limit(&self) -> Result<Limit, Problem> {
        let limit = self.number("limit", 1..=HOLDERS_MAX)?.unwrap_or(1);
        Ok(Limit::new(limit).expect("it is within the bounds"))
    }

    /// Returns a string field as `parse` reads it; `None` if it is absent.
    pub(super) fn text<T, E: Display>(
        &self,
        name: &str,
        parse: impl FnOnce(&str) -> Result<T, E>,
    ) -> Result<Option<T>, Problem> {
        match self.values.get(name) {
            None => Ok(None),
            Some(Value::String(text)) => match parse(text) {
                Ok(value) => Ok(Some(value)),
                Err(error) => Err(bad(format_args!("`{name}` is invalid: {error}"))),
            },
            Some(_) => Err(bad(format_args!("`{name}` must be a string"))),
        }
    }

    /// Like [`text`](Self::text), for a field that must be there.
    pub(super) fn required<T, E: Display>(
        &self,
        name: &str,
        parse: impl FnOnce(&str) -> Result<T, E>,
    ) -> Result<T, Problem> {
        let value = self.text(name, parse)?;
        value.ok_or_else(|| bad(format_args!("`{name}` is required")))
    }

    /// Returns a whole number within `bounds`; `None` if the field is absent.
    pub(super) fn number<T>(
        &self,
        name: &str,
        bounds: RangeInclusive<T>,
    ) -> Result<Option<T>, Problem>
    where
        T: TryFrom<u64> + PartialOrd + Display,
    {
        let number = match self.values.get(name) {
            None => return Ok(None),
            Some(Value::String(text)) if self.is_query => text.parse().ok(),
            // To JSON, 30.0 is the same number as 30.
            Some(value) => value
                .as_f64()
                .filter(|number| number.fract() == 0.0 && *number >= 0.0)
                .map(|number| number as u64),
        };
        match number.and_then(|number| T::try_from(number).ok()) {
            Some(number) if bounds.contains(&number) => Ok(Some(number)),
            _ => {
                let (min, max) = bounds.into_inner();
                Err(bad(format_args!(
                    "`{name}` must be a whole number from {min} to {max}"
                )))
            }
        }
    }
}

/// Reads a claim: 32 hexadecimal digits, which may be grouped by hyphens as in a UUID.
pub(super) fn parse_claim(text: &str) -> Result<Claim, &'static str> {
    let is_uuid = text.split('-').map(str::len).eq([8, 4, 4, 4, 12]);
    let digits = text.chars().filter(|c| !(is_uuid && *c == '-'));
    let digits: Option<Vec<u32>> = digits.map(|c| c.to_digit(16)).collect();
    let digits = digits.filter(|digits| digits.len() == 2 * CLAIM_BYTES);
    let digits = digits.ok_or("a claim is 32 hexadecimal digits or a UUID")?;
    let number = digits
        .into_iter()
        .fold(0, |high, low| high << 4 | u128::from(low));
    Claim::try_from(number.to_be_bytes())
}

/// Returns a claim for a request that brings none.
pub(super) fn draw_claim() -> Result<Claim, Problem> {
    let mut bytes = [0; CLAIM_BYTES];
    let drawn = getrandom::fill(&mut bytes)
        .ok()
        .and_then(|()| Claim::new(bytes));
    drawn.ok_or_else(|| Code::Limit.because("this node has no random bytes for a claim"))
}

fn bad(detail: impl Display) -> Problem {
    Code::BadRequest.because(detail.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_number_is_whole_and_within_its_bounds() {
        let read = |value: &str| {
            let fields = Fields::of_body(format!(r#"{{"n":{value}}}"#).as_bytes(), &["n"]);
            fields.unwrap().number("n", 1..=250_u8).ok().flatten()
        };
        for good in ["30", "30.0", "3e1"] {
            assert_eq!(read(good), Some(30), "{good}");
        }
        for bad in [
            "0", "251", "286", "-1", "1.5", "1e30", "\"30\"", "null", "true", "[30]",
        ] {
            assert_eq!(read(bad), None, "{bad}");
        }
    }

    #[test]
    fn a_claim_is_hexadecimal_or_a_uuid() {
        let claim = Claim::new(0x0123_4567_89ab_cdef_0123_4567_89ab_cdef_u128.to_be_bytes());
        for good in [
            "0123456789abcdef0123456789ABCDEF",
            "01234567-89ab-cdef-0123-456789abcdef",
        ] {
            assert_eq!(parse_claim(good).ok(), claim, "{good}");
        }
        let (zeros, long) = ("0".repeat(32), "1".repeat(33));
        let (signed, hyphen) = (format!("+{}", &long[2..]), format!("-{}", &long[1..]));
        for bad in ["", "job-7", &zeros, &long, &signed, &hyphen] {
            assert!(parse_claim(bad).is_err(), "{bad}");
        }
    }
}

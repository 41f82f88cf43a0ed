//! Reads and validates the fields of a JSON body or a query. Every error names its field and never
//! quotes the value, which may be a secret.
//!
//! Templates, shells and generated clients write `null` for a field that is not set, and put
//! numbers in quotes. Windows tools add a byte order mark, or write UTF-16. All of these are
//! accepted.

use std::fmt::Display;
use std::ops::RangeInclusive;

use axum::extract::Query;
use hyper::Uri;
use serde_json::{Map, Value};
use wire::{
    Attributes, CLAIM_BYTES, Claim, HOLDERS_MAX, LEASE_SECONDS_MAX, Lease, Limit, Wait, name,
};

use super::problem::{Code, Problem};
use crate::input::duration::{self, Unit};
use crate::input::key::{Literal, check_name};
use crate::input::text;

/// The maximum number of characters of an unknown field's name that an error quotes.
const NAME_CHARS_MAX: usize = 24;

/// The lease of a request that specifies none.
const LEASE_SECONDS_DEFAULT: u8 = 30;

/// The fields of one request.
pub(super) struct Fields {
    values: Map<String, Value>,
}

impl Fields {
    /// Parses a JSON object, and refuses any field that is not in `known`.
    pub(super) fn of_body(body: &[u8], known: &[&str]) -> Result<Self, Problem> {
        // Plain UTF-8 is the usual case, and needs no copy.
        let value = serde_json::from_slice(body).or_else(|_| {
            let text = text::decode(body).map_err(|_| bad("the body is not UTF-8"))?;
            serde_json::from_str(&text)
                .map_err(|error| bad(format_args!("the body is not valid JSON: {error}")))
        });
        match value? {
            Value::Object(values) => Self::new(values, known),
            _ => Err(bad("the body must be a JSON object")),
        }
    }

    /// Like [`of_body`](Self::of_body), but repairs a body that is not valid JSON.
    ///
    /// This is for `/v1/finish`. Scripts paste an error message into its `reason`, and the message
    /// may have raw newlines, another encoding, or half of a surrogate pair. Refusing the finish
    /// would make the job run again.
    ///
    /// So control characters become spaces, and bytes outside ASCII become `?`. The other fields
    /// are plain ASCII, so the repair cannot change their values.
    pub(super) fn of_ascii_body(body: &[u8], known: &[&str]) -> Result<Self, Problem> {
        Self::of_body(body, known).or_else(|problem| {
            let ascii = body.iter().map(|&byte| match byte {
                ..b' ' => ' ',
                b' '..=b'~' => char::from(byte),
                _ => '?',
            });
            // The JSON parser rejects a lone surrogate, `\uD800` to `\uDFFF`. Changing the `D` to
            // `1` gives a valid character. It is still outside ASCII, so it becomes `?` when the
            // reason is cleaned up later.
            let ascii = String::from_iter(ascii)
                .replace("\\ud", "\\u1")
                .replace("\\uD", "\\u1");
            // If the repair did not help, report the error in the body as it was sent.
            Self::of_body(ascii.as_bytes(), known).map_err(|_| problem)
        })
    }

    /// Parses a query, and refuses any parameter that is not in `known`.
    pub(super) fn of_query(uri: &Uri, known: &[&str]) -> Result<Self, Problem> {
        let pairs = Query::<Vec<(String, String)>>::try_from_uri(uri);
        let Query(pairs) = pairs.map_err(|_| bad("the query is malformed"))?;
        // Refuse invalid UTF-8. The parser silently turns it into the replacement character,
        // U+FFFD, so the request would name a different key.
        //
        // A key may also really contain U+FFFD, either literally or percent-encoded as `%EF%BF%BD`.
        // So count that character before and after parsing. Any extra one stands for invalid bytes.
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
        // The map keeps only one value for each name.
        if values.len() < count {
            return Err(bad("the query repeats a parameter"));
        }
        Self::new(values, known)
    }

    /// Refuses any field that is not in `known`, and treats `null` as an absent field.
    fn new(mut values: Map<String, Value>, known: &[&str]) -> Result<Self, Problem> {
        let Some(unknown) = values.keys().find(|name| !known.contains(&name.as_str())) else {
            values.retain(|_, value| !value.is_null());
            return Ok(Self { values });
        };
        let (name, known) = (shortened(unknown), known.join(", "));
        Err(bad(format_args!(
            "unknown field {name:?}; the fields are {known}"
        )))
    }

    /// Returns true if the request has this field.
    pub(super) fn has(&self, name: &str) -> bool {
        self.values.contains_key(name)
    }

    /// Returns true if the field is this keyword, in any case.
    pub(super) fn is(&self, name: &str, keyword: &str) -> bool {
        let value = self.values.get(name).and_then(Value::as_str);
        value.is_some_and(|value| text::trim(value).eq_ignore_ascii_case(keyword))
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

    /// Returns the field `wait`. The default is 0, which means not to wait.
    pub(super) fn wait(&self) -> Result<Wait, Problem> {
        Ok(Wait(self.seconds("wait", 0..=u8::MAX)?.unwrap_or(0)))
    }

    /// Returns the field `lease` of an ordinary grant, or its default. A lock that belongs to a
    /// holder name can have a longer lease, which the module `sticky` reads itself.
    pub(super) fn lease(&self) -> Result<Lease, Problem> {
        let seconds = self.seconds("lease", 1..=LEASE_SECONDS_MAX)?;
        let lease = Lease::from_seconds(seconds.unwrap_or(LEASE_SECONDS_DEFAULT));
        Ok(lease.expect("it is within the bounds"))
    }

    /// Returns the attributes that the field `urgent` gives an acquire.
    pub(super) fn urgency(&self) -> Result<Attributes, Problem> {
        Ok(match self.flag("urgent")? {
            Some(true) => Attributes::default().with(name::URGENT, ""),
            _ => Attributes::default(),
        })
    }

    /// Returns a boolean, which may be quoted; `None` if the field is absent.
    pub(super) fn flag(&self, name: &str) -> Result<Option<bool>, Problem> {
        match self.values.get(name) {
            None => Ok(None),
            Some(Value::Bool(value)) => Ok(Some(*value)),
            _ if self.is(name, "true") => Ok(Some(true)),
            _ if self.is(name, "false") => Ok(Some(false)),
            _ => Err(bad(format_args!("`{name}` must be true or false"))),
        }
    }

    /// Returns the field `limit`: how many clients may hold the key at once. The default is 1.
    pub(super) fn limit(&self) -> Result<Limit, Problem> {
        let limit = self.number("limit", 1..=HOLDERS_MAX)?.unwrap_or(1);
        Ok(Limit::new(limit).expect("it is within the bounds"))
    }

    /// Returns the field `attempt`, which is 1 by default.
    ///
    /// A higher attempt retries an earlier acquire, so it needs the `claim` of that acquire. An
    /// acquire with a `holder` has no claim, and so cannot have a higher attempt.
    ///
    /// The value 1 is always accepted, because clients that are generated from the OpenAPI
    /// description send the default with every acquire.
    pub(super) fn attempt(&self) -> Result<u32, Problem> {
        match self.number("attempt", 1..=u32::MAX)?.unwrap_or(1) {
            2.. if self.has("holder") => Err(bad("`attempt` cannot be used with `holder`")),
            2.. if !self.has("claim") => Err(bad("an `attempt` above 1 needs a `claim`")),
            attempt => Ok(attempt),
        }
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

    /// Returns a key, a run's id or a holder name; `None` if the field is absent.
    ///
    /// Refuses a name that looks like a script's mistake. With `"literal": true`, the caller can
    /// allow two such mistakes: an unexpanded variable, and quotes around the name.
    pub(super) fn name(&self, field: &str) -> Result<Option<String>, Problem> {
        let literal = Literal {
            is_given: self.flag("literal")? == Some(true),
            spelling: r#""literal": true"#,
        };
        self.text(field, |name| {
            check_name(name, literal).map(|()| name.to_owned())
        })
    }

    /// Returns a field of any type as text; `None` if it is absent.
    pub(super) fn printed(&self, name: &str) -> Option<String> {
        Some(match self.values.get(name)? {
            Value::String(text) => text.clone(),
            other => other.to_string(),
        })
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
        self.whole(name, bounds, "", |text| text::trim(text).parse().ok())
    }

    /// Like [`number`](Self::number), for seconds. A string may have units, as on the command line.
    pub(super) fn seconds<T>(
        &self,
        name: &str,
        bounds: RangeInclusive<T>,
    ) -> Result<Option<T>, Problem>
    where
        T: TryFrom<u64> + PartialOrd + Display,
    {
        // Check first for the ambiguous unit `M`, which has an error message of its own.
        if let Some(Value::String(_)) = self.values.get(name) {
            self.text(name, duration::check_unambiguous)?;
        }
        let parse = |text: &str| duration::count(text, Unit::Seconds, &(0..=u64::MAX)).ok();
        self.whole(name, bounds, " of seconds", parse)
    }

    /// Reads a whole number within `bounds`, from a JSON number or from a string that `parse`
    /// accepts. `of_unit` is inserted into the error message.
    fn whole<T>(
        &self,
        name: &str,
        bounds: RangeInclusive<T>,
        of_unit: &str,
        parse: impl FnOnce(&str) -> Option<u64>,
    ) -> Result<Option<T>, Problem>
    where
        T: TryFrom<u64> + PartialOrd + Display,
    {
        let number = match self.values.get(name) {
            None => return Ok(None),
            Some(Value::String(text)) => parse(text),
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
                    "`{name}` must be a whole number{of_unit} from {min} to {max}"
                )))
            }
        }
    }
}

/// Refuses a query on a route that would ignore it.
pub(super) fn refuse_query(uri: &Uri) -> Result<(), Problem> {
    let mut parameters = uri.query().unwrap_or_default().split('&');
    let Some(first) = parameters.find(|parameter| !parameter.is_empty()) else {
        return Ok(());
    };
    // Do not quote a parameter without `=`, because it may be a secret value, such as a handle.
    Err(match first.split_once('=') {
        Some((name, _)) => bad(format_args!(
            "this path takes no query, but got {:?} in one",
            shortened(name)
        )),
        None => bad("this path takes no query"),
    })
}

fn shortened(name: &str) -> String {
    name.chars().take(NAME_CHARS_MAX).collect()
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

/// Returns a random claim, for a request that has none. If the system has no random bytes, the
/// error is `Limit`, which tells the caller to retry after a pause.
pub(super) fn draw_claim() -> Result<Claim, Problem> {
    let mut bytes = [0; CLAIM_BYTES];
    let drawn = getrandom::fill(&mut bytes)
        .ok()
        .and_then(|()| Claim::new(bytes));
    drawn.ok_or_else(|| Code::Limit.because("this node has no random bytes for a claim"))
}

pub(super) fn bad(detail: impl Display) -> Problem {
    Code::BadRequest.because(detail.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn field(value: &str) -> Fields {
        Fields::of_body(format!(r#"{{"n":{value}}}"#).as_bytes(), &["n"]).unwrap()
    }

    #[test]
    fn a_number_is_whole_and_within_its_bounds() {
        for read in [Fields::number, Fields::seconds] {
            let read = |value| read(&field(value), "n", 1..=250_u8);
            for good in ["30", "30.0", "3e1", r#""30""#, r#"" 30\r\n""#] {
                assert_eq!(read(good), Ok(Some(30)), "{good}");
            }
            assert_eq!(read("null"), Ok(None));
            let numbers = ["0", "251", "286", "-1", "1.5", "1e30"];
            for bad in numbers.into_iter().chain(["true", "[30]", r#""""#]) {
                assert!(read(bad).is_err(), "{bad}");
            }
            for bad in [r#""251""#, r#""-1""#, r#""1.5""#, r#""1,5""#, r#""NaN""#] {
                assert!(read(bad).is_err(), "{bad}");
            }
        }
    }

    #[test]
    fn only_a_duration_takes_units() {
        for (typed, seconds) in [
            ("90s", Some(90)),
            ("1m 30s", Some(90)),
            ("2000ms", Some(2)),
            ("1500ms", None),
            ("5m", None),
        ] {
            let field = field(&format!("{typed:?}"));
            assert_eq!(field.seconds("n", 1..=250_u8).ok().flatten(), seconds);
            assert!(field.number("n", 1..=250_u8).is_err());
        }
    }

    #[test]
    fn a_body_is_read_as_windows_saves_it() {
        for typed in ["\u{feff}{\"n\":\r\n\"a\"}", "\u{feff}{\"n\":\"a\"}\r\n"] {
            let little = typed.encode_utf16().flat_map(u16::to_le_bytes).collect();
            let big = typed.encode_utf16().flat_map(u16::to_be_bytes).collect();
            for body in [little, big, typed.as_bytes().to_vec()] {
                assert!(Fields::of_body(&body, &["n"]).unwrap().is("n", "a"));
            }
        }
        let latin_1 = Fields::of_body(b"{\"n\":\"b\xfcro\"}", &["n"]);
        assert_eq!(latin_1.err().unwrap().detail, "the body is not UTF-8");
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

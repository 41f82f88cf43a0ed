//! The errors of the API, as problem documents (RFC 9457).

use std::borrow::Cow;

use hyper::StatusCode;
use serde::Serialize;

/// The media type of a problem document.
pub(super) const CONTENT_TYPE: &str = "application/problem+json";

macro_rules! codes {
    ($($name:ident = $text:literal, $status:ident;)*) => {
        /// The kind of an error, for programs. docs/reference/HTTP.md explains each.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub(super) enum Code { $($name),* }

        impl Code {
            pub(super) const ALL: &[Self] = &[$(Self::$name),*];

            pub(super) fn as_str(self) -> &'static str {
                match self { $(Self::$name => $text),* }
            }

            pub(super) fn status(self) -> StatusCode {
                match self { $(Self::$name => StatusCode::$status),* }
            }
        }
    };
}

codes! {
    BadRequest = "bad_request", BAD_REQUEST;
    Unauthorized = "unauthorized", UNAUTHORIZED;
    Forbidden = "forbidden", FORBIDDEN;
    NotFound = "not_found", NOT_FOUND;
    MethodNotAllowed = "method_not_allowed", METHOD_NOT_ALLOWED;
    RequestTimeout = "request_timeout", REQUEST_TIMEOUT;
    Held = "held", CONFLICT;
    HeldByName = "held_by_name", CONFLICT;
    Repeated = "repeated", CONFLICT;
    Superseded = "superseded", CONFLICT;
    Ended = "ended", GONE;
    TooLarge = "too_large", PAYLOAD_TOO_LARGE;
    Limit = "limit", TOO_MANY_REQUESTS;
    NotUpgraded = "not_upgraded", NOT_IMPLEMENTED;
    NoLeader = "no_leader", SERVICE_UNAVAILABLE;
    Quarantine = "quarantine", SERVICE_UNAVAILABLE;
    DiskFull = "disk_full", SERVICE_UNAVAILABLE;
    OutcomeUnknown = "outcome_unknown", SERVICE_UNAVAILABLE;
}

impl Code {
    /// Returns a problem of this kind. `detail` must not quote a claim, a handle or a token.
    pub(super) fn because(self, detail: impl Into<Cow<'static, str>>) -> Problem {
        Problem {
            code: self,
            detail: detail.into(),
            named: None,
        }
    }
}

/// An error, with a sentence for people.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Problem {
    pub(super) code: Code,
    pub(super) detail: Cow<'static, str>,
    /// For [`Code::Held`]: the holders, if they are known.
    pub(super) named: Option<Box<Named>>,
}

/// The members that a `held` problem has if the holders are known.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(super) struct Named {
    /// The oldest grants.
    pub(super) holders: Vec<Holder>,
    pub(super) holder_count: usize,
}

/// A holder in a `held` problem. The optional members are unknown on a node that lags.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(super) struct Holder {
    pub(super) token: String,
    pub(super) label: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) identity: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) holder: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) limit: Option<u16>,
}

impl Problem {
    /// Appends `text` to the detail.
    pub(super) fn and(mut self, text: &str) -> Self {
        self.detail.to_mut().push_str(text);
        self
    }

    /// Returns the document, as one line.
    pub(super) fn to_json(&self) -> String {
        #[derive(Serialize)]
        struct Document<'a> {
            code: &'a str,
            detail: &'a str,
            #[serde(flatten)]
            named: Option<&'a Named>,
            status: u16,
            title: Option<&'a str>,
            r#type: &'a str,
        }
        let status = self.code.status();
        let document = Document {
            code: self.code.as_str(),
            detail: &self.detail,
            named: self.named.as_deref(),
            status: status.as_u16(),
            title: status.canonical_reason(),
            r#type: "about:blank",
        };
        serde_json::to_string(&document).expect("strings and numbers always encode") + "\n"
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn every_code_is_in_the_manual_and_the_description() {
        let manual = include_str!("../../../docs/reference/HTTP.md");
        let description: serde_json::Value =
            serde_json::from_str(include_str!("openapi.json")).unwrap();
        let names: Vec<_> = Code::ALL.iter().map(|code| code.as_str()).collect();
        let described = &description["components"]["schemas"]["Problem"]["properties"]["code"];
        assert_eq!(described["enum"], json!(names));
        for code in Code::ALL {
            let row = format!("| {} | `{}` |", code.status().as_u16(), code.as_str());
            assert!(manual.contains(&row), "{row}");
        }
    }
}

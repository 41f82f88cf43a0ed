//! Prints named values, one on each line or as one JSON object.

use serde_json::{Map, Value};

/// Prints `facts`. Numbers are printed as the flags of other subcommands take them.
pub(super) fn print(facts: &[(&str, Value)], json: bool) {
    if json {
        let fields = facts
            .iter()
            .map(|(name, value)| ((*name).to_owned(), value.clone()));
        say!("{:#}", Value::Object(Map::from_iter(fields)));
        return;
    }
    for (name, value) in facts {
        let text = match value {
            Value::Null => "-".to_owned(),
            Value::String(text) => text.clone(),
            other => other.to_string(),
        };
        say!("{:<18}{text}", name.replace('_', " "));
    }
}

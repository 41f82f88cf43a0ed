//! Recognises a secret that is only a placeholder, which anyone can read or guess.
//!
//! Handles: *an example that was copied from the manual,* and *a variable that nothing has
//! expanded,* as in an env file or a systemd unit. Both are long enough to pass for a secret. A
//! generator may produce `$` and `{` too, so only the whole form of a reference counts.

/// The brackets of references in shells, Kubernetes, templates and Windows. Longer ones come first.
const BRACKETS: [(&str, &str); 6] = [
    ("${{", "}}"),
    ("{{", "}}"),
    ("${", "}"),
    ("$(", ")"),
    ("`", "`"),
    ("%", "%"),
];

/// The shortest name that counts inside a longer value, where a shorter one could be chance.
const INNER_NAME_BYTES_MIN: usize = 4;

/// Returns half a sentence if `secret` is a placeholder.
pub(crate) fn fault(secret: &str) -> Option<&'static str> {
    if secret.contains("replace-with-a-random-token") {
        Some("is an example from the manual")
    } else if is_reference(secret) || contains_variable(secret) {
        Some("is a variable or a template that was not expanded")
    } else {
        None
    }
}

/// Returns true for `$NAME`, and for brackets around a name and perhaps its default or arguments.
fn is_reference(secret: &str) -> bool {
    let inside = |(open, close): &(&str, &str)| secret.strip_prefix(open)?.strip_suffix(close);
    match BRACKETS.iter().find_map(inside) {
        Some(inside) => {
            let inside = inside.trim_start_matches([' ', '-', '.', '<']);
            let name = inside.split([' ', ':', '.', '-', '/', '|', '(']).next();
            name.is_some_and(|name| name.chars().all(is_in_name))
        }
        None => secret.strip_prefix('$').is_some_and(is_variable_name),
    }
}

/// Returns true for a value such as `prod-${SECRET}`.
fn contains_variable(secret: &str) -> bool {
    [("${", '}'), ("$(", ')')].iter().any(|(open, close)| {
        let rests = secret.split(open).skip(1);
        let mut names = rests.filter_map(|rest| Some(rest.split_once(*close)?.0));
        names.any(|name| name.len() >= INNER_NAME_BYTES_MIN && is_variable_name(name))
    })
}

/// Returns true for words in one case. Hexadecimal digits are in one case too, but have no `_`.
fn is_variable_name(name: &str) -> bool {
    let has_one_case = name == name.to_uppercase() || name == name.to_lowercase();
    let is_words = name.contains('_') || name.chars().all(char::is_alphabetic);
    has_one_case
        && is_words
        && name.starts_with(char::is_alphabetic)
        && name.chars().all(is_in_name)
}

fn is_in_name(character: char) -> bool {
    character.is_ascii_alphanumeric() || character == '_'
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn references_are_found_and_random_secrets_pass() {
        for placeholder in [
            "replace-with-a-random-token-1",
            "${CLUSTER_SECRET}",
            "${clusterSecret:-changeme}",
            "$CLUSTER_SECRET_V2",
            "$(CLUSTER_SECRET)",
            "$(cat /run/secrets/token)",
            "$(</run/secrets/token)",
            "`openssl rand -hex 16`",
            "${{ secrets.AUTH_TOKEN }}",
            "{{ .Values.clusterSecret | quote }}",
            "{{vault_cluster_secret}}",
            "%CLUSTER_SECRET%",
            "production-${SECRET}",
        ] {
            assert!(fault(placeholder).is_some(), "{placeholder}");
        }
        for random in [
            "k3J9x${qT7&vLm2Rb8",
            "k3J9${x}qT7{{vLm2Rb8}}",
            "k3J9$(xQ7b)qT7&vLm2",
            "${k3J9x!qT7&vLm2Rb8}",
            "$k3J9xqT7_vLm2Rb8",
            "$abcdef0123456789abcdef",
            "$2b$12$k3J9xqT7vLm2Rb8",
            "%k3J9x!qT7&vLm2Rb8%",
        ] {
            assert_eq!(fault(random), None, "{random}");
        }
    }
}

//! Recognises a placeholder that was left in a name, a path or a secret.
//!
//! Handles: *a variable that nothing has expanded,* as in an env file or a systemd unit, and *a
//! secret that was copied from the manual.* As secrets, both are long enough to pass.
//!
//! A password generator may produce `$` and `{` too, and a refused secret keeps a node from
//! starting. So in a secret, only a reference that could hardly be chance counts.

/// The brackets of references in shells, Kubernetes, templates and Windows. Longer ones come first.
const BRACKETS: [(&str, &str); 6] = [
    ("${{", "}}"),
    ("{{", "}}"),
    ("${", "}"),
    ("$(", ")"),
    ("`", "`"),
    ("%", "%"),
];

/// The shortest name that is no chance inside a longer value, in `${…}` or the like.
const BRACKETED_NAME_BYTES_MIN: usize = 4;

/// The same in `%…%`, or after `$` at the value's end. One character marks those, not two.
const BARE_NAME_BYTES_MIN: usize = 6;

/// Something that looks like the use of a variable.
struct Reference {
    may_be_chance: bool,
}

/// Returns true if a name or a path has a variable of a shell or a template.
pub(super) fn has_variable(text: &str) -> bool {
    references(text).next().is_some()
}

/// Returns half a sentence if `secret` is a placeholder.
pub(crate) fn fault(secret: &str) -> Option<&'static str> {
    if secret.contains("replace-with-a-random-token") {
        Some("is an example from the manual")
    } else if references(secret).any(|it| !it.may_be_chance) {
        Some("is a variable or a template that was not expanded")
    } else {
        None
    }
}

fn references(text: &str) -> impl Iterator<Item = Reference> {
    let starts = text.char_indices().map(|(start, _)| start);
    starts.filter_map(|start| bracketed(text, start).or_else(|| bare(text, start)))
}

/// Reads `${NAME}`, `{{ name }}`, `%NAME%` or the like at `start`.
fn bracketed(text: &str, start: usize) -> Option<Reference> {
    let (rest, close) = (BRACKETS.iter())
        .find_map(|(open, close)| Some((text[start..].strip_prefix(open)?, *close)))?;
    // A whole value may also have a default or arguments after the name.
    let is_whole = start == 0 && rest.strip_suffix(close).is_some_and(begins_with_name);
    let name = rest.split_once(close).map_or("", |(name, _)| name);
    let may_be_chance = match close {
        _ if is_whole => false,
        "%" if is_in_capitals(name) && !is_percent_encoded(text) => {
            name.len() < BARE_NAME_BYTES_MIN
        }
        "%" | "`" => return None,
        _ => name.len() < BRACKETED_NAME_BYTES_MIN || !is_variable_name(name),
    };
    Some(Reference { may_be_chance })
}

/// Reads `$NAME` at `start`.
fn bare(text: &str, start: usize) -> Option<Reference> {
    let rest = text[start..].strip_prefix('$')?;
    let name = rest.split(|it| !is_in_name(it)).next()?;
    // Java's `Outer$Inner` is a name, and `v$VERSION` is not.
    let is_reference = match text[..start].ends_with(|it: char| it.is_alphanumeric() || it == '$') {
        true => is_in_capitals(name),
        false => rest.starts_with(char::is_alphabetic),
    };
    let is_certain = match start {
        0 => is_variable_name(rest),
        _ => is_in_capitals(rest) && rest.len() >= BARE_NAME_BYTES_MIN,
    };
    is_reference.then_some(Reference {
        may_be_chance: !is_certain,
    })
}

fn begins_with_name(text: &str) -> bool {
    let text = text.trim_start_matches([' ', '-', '.', '<', '/']);
    let name = text.split([' ', ':', '.', '-', '/', '|', '(']).next();
    name.is_some_and(|name| !name.is_empty() && name.chars().all(is_in_name))
}

/// Returns true for a part of a URL, such as `Zo%C3%ABN%20`.
fn is_percent_encoded(text: &str) -> bool {
    let is_byte = |digits: &[u8]| digits.iter().all(u8::is_ascii_hexdigit);
    (text.split('%').skip(1)).all(|rest| rest.as_bytes().get(..2).is_some_and(is_byte))
}

/// Returns true for a variable's name in upper case. One letter is more often a format: `%Y%m`.
fn is_in_capitals(name: &str) -> bool {
    name.len() > 1 && name == name.to_uppercase() && is_variable_name(name)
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
        assert!(fault("replace-with-a-random-token-1").is_some());
        for placeholder in [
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
            "production-$SECRET",
            "production-%SECRET%",
            "production-{{secret}}",
        ] {
            assert!(has_variable(placeholder), "{placeholder}");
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
            "k3J9$XQTVLM!2Rb8$XQT",
            "k3J9%XQT%vLm2Rb8",
        ] {
            assert_eq!(fault(random), None, "{random}");
        }
    }

    #[test]
    fn a_name_is_refused_for_any_reference_but_not_for_a_mere_sign() {
        let unexpanded = "v$VERSION v$CI_JOB_ID-eu %BUILD_ID% job-%DATE%-1 %date% db_$env $Default \
                          $(cat {{ v${N} `hostname`";
        for name in unexpanded.split(' ') {
            assert!(has_variable(name), "{name}");
        }
        let meant = "Outer$Inner Outer$1 A$B v$session HOST$ $1 5$ {user}:42 100% %% %Y%m%d \
                     like:%foo% Zo%C3%ABN%20x %DE%AD `db`.`users` é$é";
        for name in meant.split(' ') {
            assert!(!has_variable(name), "{name}");
        }
    }
}

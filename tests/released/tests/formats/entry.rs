//! The lines of a fixture.

use std::fmt;

/// A key, or a part of one. In a fixture, tabs separate its fields, and `\0` is a zero byte.
///
/// | `kind` | `part` | `value` |
/// | --- | --- | --- |
/// | `string`, `etcd` | `expires` or `stays` | the value |
/// | `hash` | the field | its value |
/// | `list` | the index | the element |
/// | `zset` | the member | its score |
/// | `brief` | `expires` | the value of a key that lives for 1 ms |
/// | `ticket` | `printed` | the ticket for the resource `key` |
/// | `clock` | `millis` | the time of Redis when the keys were read |
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Entry {
    pub(crate) kind: String,
    pub(crate) key: String,
    pub(crate) part: String,
    pub(crate) value: String,
}

impl Entry {
    pub(crate) fn new(kind: &str, key: &str, part: &str, value: &str) -> Self {
        let [kind, key, part, value] = [kind, key, part, value].map(str::to_owned);
        Self {
            kind,
            key,
            part,
            value,
        }
    }

    pub(crate) fn parse(line: &str) -> Self {
        let line = line.replace("\\0", "\0");
        let [kind, key, part, value] = Vec::from_iter(line.split('\t')).try_into().unwrap();
        Self::new(kind, key, part, value)
    }

    /// Returns its line, with a name in place of each text that differs between two runs.
    pub(crate) fn pattern(&self) -> String {
        let mut entry = self.clone();
        entry.value = without_process(&self.value);
        if let Some((marker, id)) = self.key.rsplit_once(':').filter(|_| self.kind == "etcd") {
            entry.key = format!("{marker}:{}", replace_runs(id, is_hex, 16, "ID"));
        }

        let line = entry.to_string();
        let line = replace_runs(&line, is_hex, 40, "TOKEN");
        without_times(&line)
    }
}

impl fmt::Display for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            kind,
            key,
            part,
            value,
        } = self;
        f.write_str(&format!("{kind}\t{key}\t{part}\t{value}").replace('\0', "\\0"))
    }
}

/// Replaces each Unix time by the name of its unit.
pub(crate) fn without_times(text: &str) -> String {
    let text = replace_runs(text, char::is_ascii_digit, 13, "MILLIS");
    replace_runs(&text, char::is_ascii_digit, 16, "MICROS")
}

/// Replaces the process id and the host in a value with a label.
fn without_process(value: &str) -> String {
    let words = Vec::from_iter(value.splitn(6, ' '));
    match words[..] {
        [token, version, since, pid, _host, label] if pid.parse::<u32>().is_ok() => {
            format!("{token} {version} {since} PID HOST {label}")
        }
        _ => value.to_owned(),
    }
}

/// Replaces each run of exactly `length` digits by `name`.
fn replace_runs(text: &str, is_digit: fn(&char) -> bool, length: usize, name: &str) -> String {
    let letters = Vec::from_iter(text.chars());
    let mut result = String::new();
    for run in letters.chunk_by(|left, right| is_digit(left) && is_digit(right)) {
        if run.len() == length {
            result.push_str(name);
        } else {
            result.extend(run);
        }
    }
    result
}

const fn is_hex(letter: &char) -> bool {
    matches!(letter, '0'..='9' | 'a'..='f')
}

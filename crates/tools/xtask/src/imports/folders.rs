//! The layers of `redlock-driver`, and what each may import.

use super::names::Imports;

/// The name of each layer, its folders and files, and the other layers that it may import from. A file belongs to the layer
/// that has the longest beginning of its path. A file of no layer may import from everywhere, and no layer may import from it.
///
/// The folders of Sentinel and of the cluster are on several layers: a node needs them to find its server, and the router of a
/// cluster needs the nodes.
const LAYERS: [(&str, &str, &str); 20] = [
    (
        "api",
        "api/",
        "findings lease wait node split slots socket codec request runtime",
    ),
    (
        "findings",
        "api/verify/rules/ api/verify/facts.rs api/verify/finding.rs api/verify/texts.rs api/verify/trial.rs",
        "codec request",
    ),
    ("lease", "lease/", "wait node request runtime"),
    ("wait", "wait/", "node slots request runtime"),
    (
        "node",
        "node/",
        "split router tasks discovery slots connect socket codec request runtime",
    ),
    (
        "redis",
        "redis/",
        "split router tasks discovery slots connect socket codec",
    ),
    (
        "split",
        "redis/split.rs",
        "discovery verdicts connect socket runtime",
    ),
    (
        "router",
        "redis/cluster/",
        "tasks rules pipeline discovery slots socket request runtime",
    ),
    (
        "tasks",
        "redis/tasks/",
        "tracking rules pipeline discovery verdicts connect socket codec request runtime",
    ),
    (
        "tracking",
        "redis/tracking/",
        "discovery connect socket codec request runtime",
    ),
    (
        "rules",
        "redis/rules/",
        "pipeline verdicts slots connect socket codec request",
    ),
    (
        "discovery",
        "redis/endpoint.rs redis/sentinel/ redis/cluster/members.rs redis/cluster/contact.rs",
        "verdicts slots connect socket codec runtime",
    ),
    ("verdicts", "redis/sentinel/rules/", "codec request"),
    ("pipeline", "redis/rules/pipeline/", "connect codec request"),
    ("slots", "redis/slot_rules.rs", ""),
    ("connect", "redis/connect/", "socket codec request runtime"),
    ("socket", "redis/socket/", "codec request runtime"),
    ("codec", "redis/codec/", "request"),
    ("request", "request/", ""),
    ("runtime", "runtime/", ""),
];

/// The files that all layers may import from.
const SHARED: [&str; 2] = ["io_cause.rs", "log_target.rs"];

/// Returns the name of the layer of a file, and the layers that it may import from.
fn layer(file: &str) -> Option<(&'static str, &'static str)> {
    let paths = LAYERS
        .iter()
        .flat_map(|(name, paths, below)| paths.split(' ').map(|path| (path, (*name, *below))));
    paths
        .filter(|(path, _)| file.starts_with(path))
        .max_by_key(|(path, _)| path.len())
        .map(|(_, layer)| layer)
}

/// Returns an error for each import that the table does not allow.
pub(super) fn check(imports: &Imports) -> Vec<String> {
    let is_allowed = |importer: &str, definer: &str| match (layer(importer), layer(definer)) {
        (None, _) => true,
        (Some(_), None) => SHARED.contains(&definer),
        (Some((own, below)), Some((other, _))) => {
            own == other || below.split(' ').any(|it| it == other)
        }
    };
    let forbidden = imports
        .iter()
        .filter(|((importer, definer), _)| !is_allowed(importer, definer));
    forbidden
        .map(|((importer, definer), path)| {
            format!(
                "{importer} may not import {path} from {definer}: see {}",
                file!()
            )
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn import_from_a_folder_above_is_found() {
        let import = |importer: &str, definer: &str| {
            let files = (importer.to_owned(), definer.to_owned());
            check(&Imports::from([(files, "crate::A".to_owned())])).len()
        };
        assert_eq!(import("api/lease.rs", "lease/inner.rs"), 0);
        assert_eq!(import("lease/inner.rs", "api/lease.rs"), 1);
        assert_eq!(import("other/run.rs", "api/lease.rs"), 0);
        assert_eq!(import("api/lease.rs", "other/run.rs"), 1);
        assert_eq!(import("request/health.rs", "log_target.rs"), 0);
        assert_eq!(import("redis/rules/machine.rs", "redis/rules/outbox.rs"), 0);
        assert_eq!(import("redis/rules/machine.rs", "redis/slot_rules.rs"), 0);
        assert_eq!(
            import("redis/rules/machine.rs", "redis/cluster/router.rs"),
            1
        );
        assert_eq!(
            import("redis/rules/pipeline/entry.rs", "redis/rules/machine.rs"),
            1
        );
    }

    #[test]
    fn layers_import_only_from_later_ones() {
        for (place, (name, _, below)) in LAYERS.iter().enumerate() {
            for other in below.split_whitespace() {
                assert!(
                    LAYERS[place + 1..].iter().any(|it| it.0 == other),
                    "{name} imports from {other}"
                );
            }
        }
    }
}

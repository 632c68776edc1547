//! Counts what the runs have used, and lists what the library offers.
//!
//! The lists come from the library itself. So a setting or method that is added later is missed until a run uses it.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use redlock_core::Config;
use redlock_driver::{
    any_lock_methods, lease_methods, leases_methods, lock_methods, locks_methods, manager_methods,
};

/// Defines an enum with `ALL` of its variants, and a `name` for each.
macro_rules! listed {
    ($(#[$doc:meta])* $name:ident { $($(#[$variant_doc:meta])* $variant:ident,)* }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub(crate) enum $name { $($(#[$variant_doc])* $variant,)* }

        impl $name {
            pub(crate) const ALL: &[Self] = &[$(Self::$variant,)*];

            pub(crate) const fn name(self) -> &'static str {
                match self { $(Self::$variant => concat!(stringify!($name), "::", stringify!($variant)),)* }
            }
        }
    };
}
pub(crate) use listed;

/// Calls a method, and counts that.
macro_rules! counted {
    ($world:expr, $type:ident::$method:ident($($argument:expr),*)) => {{
        $world.count(concat!(stringify!($type), "::", stringify!($method)));
        $type::$method($($argument),*)
    }};
}
pub(crate) use counted;

listed! {
    /// What must occur in some run, so that the checks have something to check.
    Situation {
        SixtyFourClients,
        LeaseOnOwnConnection,
        Taken,
        Unreachable,
        Quarantined,
        HolderWithLabel,
        NotReplicated,
        Evicting,
        WaitFails,
        Lost,
        NotExtended,
        NotReleased,
        SpanPromised,
        TakenOver,
        TicketRefused,
        Repair,
        NoScript,
        DeleteWithoutScript,
        AcquireBehindItsRelease,
        WokenByRelease,
        ServedInOrder,
        ExtendedAfterIdleTime,
    }
}

/// How often each setting, method, fault and situation has occurred.
#[derive(Debug, Default)]
pub(crate) struct Coverage(pub(crate) BTreeMap<&'static str, u64>);

impl Coverage {
    pub(crate) fn count(&mut self, name: &'static str) {
        *self.0.entry(name).or_default() += 1;
    }

    pub(crate) fn add(&mut self, other: Self) {
        other
            .0
            .into_iter()
            .for_each(|(name, times)| *self.0.entry(name).or_default() += times);
    }
}

/// Returns the names of all settings.
pub(crate) fn settings() -> impl Iterator<Item = &'static str> {
    DEFAULTS.iter().map(|(name, _)| name.as_str())
}

/// Returns the names and values of the settings that differ from their defaults.
pub(crate) fn changed_settings(config: &Config) -> impl Iterator<Item = (&'static str, String)> {
    let pairs = DEFAULTS.iter().zip(fields(config));
    pairs
        .filter(|(default, field)| *default != field)
        .map(|((name, _), (_, value))| (name.as_str(), value))
}

/// Returns the methods that runs must call, such as `Lock::acquire`. A test of the driver keeps its tables complete.
pub(crate) fn methods() -> impl Iterator<Item = &'static str> {
    let tables = [
        manager_methods!(),
        lock_methods!(),
        lease_methods!(),
        locks_methods!(),
        leases_methods!(),
        any_lock_methods!(),
    ];
    let links = tables
        .into_iter()
        .flat_map(|table| table.split("(redlock_driver::").skip(1));
    let methods = links.filter_map(|link| link.split(')').next());
    methods.filter(|method| {
        let name = method.rsplit("::").next().unwrap_or_default();
        !GETTERS.contains(&name) && !LEFT_OUT.contains(method)
    })
}

/// Methods that change nothing.
const GETTERS: &[&str] = &[
    "check",
    "config",
    "fencing_token",
    "is_valid",
    "iter",
    "oldest_lease_where",
    "require_fencing_token",
    "resource",
    "resources",
    "stats",
    "token",
    "valid_for",
];

/// The first two need a runtime without a state. The others judge the settings of real servers.
const LEFT_OUT: &[&str] = &[
    "Manager::single",
    "Manager::redlock",
    "Manager::verify",
    "Manager::verify_with",
];

static DEFAULTS: LazyLock<Vec<(String, String)>> = LazyLock::new(|| fields(&Config::default()));

/// Reads the fields from `Debug`, which has all of them.
fn fields(config: &Config) -> Vec<(String, String)> {
    let text = format!("{:?}", config.to_builder());
    let body = text
        .strip_prefix("ConfigBuilder {")
        .and_then(|body| body.strip_suffix('}'))
        .expect("a struct");
    let mut depth = 0;
    let ends_field = |sign| {
        depth +=
            i32::from(matches!(sign, '(' | '{' | '[')) - i32::from(matches!(sign, ')' | '}' | ']'));
        sign == ',' && depth == 0
    };
    let fields = body
        .split(ends_field)
        .map(|field| field.trim().split_once(": ").expect("no field is hidden"));
    fields
        .map(|(name, value)| (name.to_owned(), value.to_owned()))
        .collect()
}

#[test]
fn settings_and_methods_are_read_from_the_library() {
    let config = Config::builder()
        .attempts(7)
        .fencing_by_clock(false)
        .build()
        .unwrap();
    let changed: Vec<_> = changed_settings(&config).collect();
    assert_eq!(
        changed,
        [
            ("attempts", "7".to_owned()),
            ("fencing_by_clock", "Some(false)".to_owned())
        ]
    );
    assert!(settings().any(|name| name == "hold_at_least"));
    assert!(methods().any(|name| name == "Manager::lock_any"));
}

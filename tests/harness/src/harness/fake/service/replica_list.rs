//! The ways in which services list the replicas of a primary.

use redis::Value;

use crate::harness::fake::resp::encode_resp2;

/// What a primary says of its replicas in the section `Replication` of `INFO`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplicaList {
    /// All that Redis says.
    Complete,
    /// The section has only the role.
    RoleOnly,
    /// The section is missing.
    NoSection,
    /// An online replica has the address `0.0.0.0:0`, and all offsets are 0.
    Placeholder,
    /// One online replica at the offset 0 is listed, whether there is one or not.
    Constant,
    /// No offsets, also in the reply to `ROLE`. The field `lag` counts records, and not seconds.
    WithoutOffsets,
    /// A replica has no field `state`.
    WithoutStates,
}

impl ReplicaList {
    /// Changes the section `Replication` of a primary's `INFO`.
    pub(super) fn edit_info(self, info: &str) -> String {
        let is_of_primary = |section: &str| section.starts_with("# Replication\r\nrole:master");

        let sections = info.split_inclusive("\r\n\r\n").map(|section| {
            if !is_of_primary(section) {
                return section.to_owned();
            }
            let lines = self.edit_section(section);
            lines.iter().map(|line| format!("{line}\r\n")).collect()
        });
        sections.collect()
    }

    /// Changes the reply of a primary to `ROLE`.
    pub(super) fn edit_role(self, reply: Vec<u8>) -> Vec<u8> {
        if self != Self::WithoutOffsets {
            return reply;
        }
        let value = redis::parse_redis_value(&reply).expect("a whole reply");
        let Ok((role, _offset, replicas)) = redis::from_redis_value::<Role>(value) else {
            return reply;
        };

        let text = |text: &str| Value::BulkString(text.into());
        let rows = replicas
            .iter()
            .map(|row| Value::Array(vec![text(&row[0]), text(&row[1]), text("online")]));
        let rows = Value::Array(rows.collect());
        encode_resp2(&Value::Array(vec![text(&role), rows]))
    }

    fn edit_section(self, section: &str) -> Vec<String> {
        let only = |fields: &[&str]| {
            let lines = [&["# Replication", "role:master"], fields, &[""]].concat();
            lines.into_iter().map(str::to_owned).collect()
        };
        let has_replica = section.contains("state=online");

        match self {
            Self::Complete => section.lines().map(str::to_owned).collect(),
            Self::RoleOnly => only(&[]),
            Self::NoSection => Vec::new(),
            Self::Placeholder if has_replica => only(&[
                "connected_slaves:1",
                "slave0:ip=0.0.0.0,port=0,state=online,offset=0,lag=0",
                "master_repl_offset:0",
            ]),
            Self::Placeholder => only(&["connected_slaves:0", "master_repl_offset:0"]),
            Self::Constant => only(&[
                "connected_slaves:1",
                "slave0:ip=127.0.0.1,port=0,state=online,offset=0,lag=0",
            ]),
            Self::WithoutOffsets => section.lines().filter_map(without_offset).collect(),
            Self::WithoutStates => {
                let lines = section.lines();
                lines.map(|it| it.replace(",state=online", "")).collect()
            }
        }
    }
}

/// The reply of a primary to `ROLE`: the role, the offset, and host, port and offset of each replica.
type Role = (String, u64, Vec<Vec<String>>);

/// Returns a line of the section without its offset, or `None` if it has nothing else.
fn without_offset(line: &str) -> Option<String> {
    if line.contains("_offset:") {
        return None;
    }

    match line.split_once(",offset=") {
        // A busy primary always has records on their way. As seconds, they would mean a silent replica.
        Some((replica, _)) => Some(format!("{replica},lag=40")),
        None => Some(line.to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_section_of_replication_is_changed() {
        let info = |section: &str| format!("# Stats\r\na:1\r\n\r\n{section}# CPU\r\nb:2\r\n");
        let section = |fields: &str| format!("# Replication\r\nrole:master\r\n{fields}\r\n");
        let complete =
            section("slave0:ip=a,port=1,state=online,offset=7,lag=0\r\nmaster_repl_offset:7\r\n");

        for (list, expected) in [
            (ReplicaList::Complete, complete.clone()),
            (ReplicaList::RoleOnly, section("")),
            (ReplicaList::NoSection, String::new()),
            (
                ReplicaList::WithoutOffsets,
                section("slave0:ip=a,port=1,state=online,lag=40\r\n"),
            ),
            (
                ReplicaList::WithoutStates,
                section("slave0:ip=a,port=1,offset=7,lag=0\r\nmaster_repl_offset:7\r\n"),
            ),
        ] {
            assert_eq!(
                list.edit_info(&info(&complete)),
                info(&expected),
                "{list:?}"
            );
        }
    }

    #[test]
    fn role_loses_its_offsets() {
        let replica = "*1\r\n*3\r\n$1\r\na\r\n$1\r\n1\r\n";
        let complete = format!("*3\r\n$6\r\nmaster\r\n:7\r\n{replica}$1\r\n7\r\n");

        let edited = ReplicaList::WithoutOffsets.edit_role(complete.into());
        assert_eq!(
            String::from_utf8(edited).unwrap(),
            format!("*2\r\n$6\r\nmaster\r\n{replica}$6\r\nonline\r\n")
        );
    }
}

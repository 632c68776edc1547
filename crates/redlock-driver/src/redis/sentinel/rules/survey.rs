//! Decides whether sentinels form one deployment. No lease depends on that. Does no I/O.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use super::{FailoverStage, Monitoring};

/// What each sentinel monitors at one moment, by the address at which it was asked.
pub(crate) struct Survey(Vec<(Arc<str>, Monitoring)>);

/// Whether sentinels form one deployment, from the best case to the worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Agreement {
    Agreed,
    /// They do not, but a recent start, reset or failover can explain that.
    Unsettled,
    Split,
}

impl Survey {
    /// How long sentinels get to find each other, or to learn of a new primary. Each announces
    /// itself and its primary every 2 s.
    pub(crate) const SETTLING_TIME: Duration = Duration::from_secs(5);

    pub(in crate::redis::sentinel) const fn new(sentinels: Vec<(Arc<str>, Monitoring)>) -> Self {
        Self(sentinels)
    }

    /// Judges each sentinel and each pair of them, and returns the worst result.
    pub(crate) fn agreement(&self) -> Agreement {
        let mut worst = Agreement::Agreed;
        for (_, sentinel) in &self.0 {
            worst = worst.max(sentinel.judge_peers());
            for (_, other) in &self.0 {
                worst = worst.max(sentinel.judge_primary(other));
            }
        }
        worst
    }

    /// Describes each sentinel once, for people.
    pub(crate) fn describe(&self) -> Vec<String> {
        let mut texts = BTreeSet::new();
        for (name, sentinel) in &self.0 {
            texts.insert(format!(
                "{name} monitors {} with the quorum {}, and knows {} of the others",
                sentinel.primary, sentinel.quorum, sentinel.peers
            ));
        }
        texts.into_iter().collect()
    }
}

impl Monitoring {
    /// Judges whether the sentinel knows enough others for its quorum.
    fn judge_peers(&self) -> Agreement {
        if self.peers.saturating_add(1) >= self.quorum {
            Agreement::Agreed
        } else if self.is_settled() {
            Agreement::Split
        } else {
            Agreement::Unsettled
        }
    }

    /// Judges whether two sentinels name the same primary.
    fn judge_primary(&self, other: &Self) -> Agreement {
        // One sentinel may know a server by its host name, and another by its address.
        let have_run_ids = self.run_id.is_some() && other.run_id.is_some();
        let have_same_run_id = have_run_ids && self.run_id == other.run_id;
        if self.primary == other.primary || have_same_run_id {
            return Agreement::Agreed;
        }

        // A leader names the old primary until all replicas follow the new one, which can take
        // minutes.
        let has_leader = self.stage != FailoverStage::None || other.stage != FailoverStage::None;
        if has_leader {
            return Agreement::Agreed;
        }

        // A failover gives its primary a new epoch, so it cannot explain two servers in one.
        let are_two_in_one_epoch = have_run_ids && self.epoch == other.epoch;
        let are_settled = self.is_settled() && other.is_settled();
        if are_two_in_one_epoch || are_settled {
            Agreement::Split
        } else {
            Agreement::Unsettled
        }
    }

    fn is_settled(&self) -> bool {
        self.age >= Survey::SETTLING_TIME
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sentinel(primary: &str, epoch: u64, seconds: u64) -> Monitoring {
        Monitoring {
            primary: primary.into(),
            run_id: Some(primary.into()),
            epoch,
            stage: FailoverStage::None,
            peers: 1,
            quorum: 2,
            age: Duration::from_secs(seconds),
        }
    }

    /// Judges a sentinel beside one that has monitored `a` for a minute, in the epoch 1.
    fn judge(other: Monitoring) -> Agreement {
        Survey::new(vec![
            ("1".into(), sentinel("a", 1, 60)),
            ("2".into(), other),
        ])
        .agreement()
    }

    #[test]
    fn sentinel_gets_time_to_find_its_peers() {
        let alone = |seconds| Monitoring {
            peers: 0,
            ..sentinel("a", 1, seconds)
        };
        assert_eq!(judge(sentinel("a", 1, 5)), Agreement::Agreed);
        assert_eq!(judge(alone(4)), Agreement::Unsettled);
        assert_eq!(judge(alone(5)), Agreement::Split);
    }

    #[test]
    fn only_a_primary_of_another_epoch_gets_time_to_spread() {
        assert_eq!(judge(sentinel("b", 2, 4)), Agreement::Unsettled);
        assert_eq!(judge(sentinel("b", 2, 5)), Agreement::Split);
        assert_eq!(judge(sentinel("b", 1, 0)), Agreement::Split);
    }

    #[test]
    fn leader_may_name_the_old_primary() {
        let leader = Monitoring {
            stage: FailoverStage::Promoted,
            ..sentinel("old", 1, 60)
        };
        assert_eq!(judge(leader), Agreement::Agreed);
    }

    #[test]
    fn primary_may_have_two_names() {
        let by_alias = |run_id| Monitoring {
            run_id,
            ..sentinel("alias", 1, 0)
        };
        assert_eq!(judge(by_alias(Some("a".into()))), Agreement::Agreed);
        assert_eq!(judge(by_alias(None)), Agreement::Unsettled);
    }
}

//! Transactions on the keys of one lease: what they compare, what they change, and what they reply.
//!
//! etcd limits each of the three lists of a transaction to `--max-txn-ops` entries, by default 128,
//! and a nested transaction gets only what its parent leaves. A lease may have 128 keys, so each
//! list has one entry for a key, and none is nested.

use crate::api::compare::{CompareTarget, TargetUnion};
use crate::api::request_op::Request;
use crate::api::response_op::Response;
use crate::api::{
    Compare, DeleteRangeRequest, KeyValue, PutRequest, RangeRequest, RequestOp, TxnRequest,
    TxnResponse,
};

/// What a key must look like, so that a transaction changes it.
pub(super) enum Condition<'a> {
    /// There is no such key.
    Free,
    /// The key was last changed at this revision.
    ChangedAt(i64),
    /// The key has this value.
    Value(&'a [u8]),
}

/// Sets the keys, and lets them expire with `lease`. If a condition does not hold, reads them
/// instead.
///
/// etcd refuses the whole transaction if there is no such lease.
pub(super) fn put<'a>(
    keys: impl IntoIterator<Item = (&'a [u8], Condition<'a>)>,
    value: &[u8],
    lease: i64,
) -> TxnRequest {
    change_or_read(keys, |key| {
        Request::RequestPut(PutRequest {
            key,
            value: value.to_vec(),
            lease,
        })
    })
}

/// Deletes the keys, and replies what they were. If one of them lacks this value, reads them
/// instead.
pub(crate) fn delete<'a>(keys: impl IntoIterator<Item = &'a [u8]>, value: &'a [u8]) -> TxnRequest {
    let keys = keys.into_iter().map(|key| (key, Condition::Value(value)));
    change_or_read(keys, |key| {
        Request::RequestDeleteRange(DeleteRangeRequest { key, prev_kv: true })
    })
}

/// Reads the keys at one revision. etcd writes nothing to its log for that.
pub(super) fn read<'a>(keys: impl IntoIterator<Item = &'a [u8]>) -> TxnRequest {
    TxnRequest {
        success: keys.into_iter().map(range).collect(),
        ..TxnRequest::default()
    }
}

/// Succeeds if no key from `first` to `last` has a lease. etcd writes nothing to its log for that.
pub(crate) fn none_expires(first: &[u8], last: &[u8]) -> TxnRequest {
    let compare = Compare {
        target: CompareTarget::Lease.into(),
        key: first.to_vec(),
        range_end: [last, &[0]].concat(),
        target_union: Some(TargetUnion::Lease(0)),
        ..Compare::default()
    };
    TxnRequest {
        compare: vec![compare],
        ..TxnRequest::default()
    }
}

/// Returns the step that deletes a further key.
pub(super) fn also_delete(key: &str) -> RequestOp {
    op(Request::RequestDeleteRange(DeleteRangeRequest {
        key: key.into(),
        prev_kv: false,
    }))
}

/// Returns the keys that the transaction has read or deleted, in its order.
pub(super) fn found(reply: TxnResponse) -> Vec<KeyValue> {
    let keys = reply
        .responses
        .into_iter()
        .filter_map(|step| match step.response? {
            Response::ResponseRange(range) => range.kvs.into_iter().next(),
            Response::ResponseDeleteRange(deleted) => deleted.prev_kvs.into_iter().next(),
            Response::ResponsePut(_) => None,
        });
    keys.collect()
}

/// Changes each key if all conditions hold, and otherwise reads each key.
fn change_or_read<'a>(
    keys: impl IntoIterator<Item = (&'a [u8], Condition<'a>)>,
    change: impl Fn(Vec<u8>) -> Request,
) -> TxnRequest {
    let mut transaction = TxnRequest::default();
    for (key, condition) in keys {
        transaction.compare.push(compare(&condition, key));
        transaction.success.push(op(change(key.to_vec())));
        transaction.failure.push(range(key));
    }
    transaction
}

fn compare(condition: &Condition<'_>, key: &[u8]) -> Compare {
    let (target, value) = match condition {
        Condition::Free => (CompareTarget::Create, TargetUnion::CreateRevision(0)),
        Condition::ChangedAt(revision) => (CompareTarget::Mod, TargetUnion::ModRevision(*revision)),
        Condition::Value(value) => (CompareTarget::Value, TargetUnion::Value(value.to_vec())),
    };
    Compare {
        target: target.into(),
        key: key.to_vec(),
        target_union: Some(value),
        ..Compare::default()
    }
}

fn range(key: &[u8]) -> RequestOp {
    op(Request::RequestRange(RangeRequest::of(key)))
}

const fn op(request: Request) -> RequestOp {
    RequestOp {
        request: Some(request),
    }
}

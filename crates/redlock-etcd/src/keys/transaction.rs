//! Transactions on one key: what they compare, what they change, and what they reply.

use crate::api::compare::{CompareTarget, TargetUnion};
use crate::api::request_op::Request;
use crate::api::response_op::Response;
use crate::api::{
    Compare, DeleteRangeRequest, KeyValue, PutRequest, RangeRequest, RequestOp, TxnRequest, TxnResponse,
};

/// What a key must look like, so that a transaction changes it.
pub(crate) enum Condition<'a> {
    /// There is no such key.
    Free,
    /// The key was last changed at this revision.
    ChangedAt(i64),
    /// The key has this value.
    Value(&'a [u8]),
}

/// Sets a key, and lets it expire with `lease`. If the condition does not hold, reads the key instead.
///
/// etcd refuses the whole transaction if there is no such lease.
pub(crate) fn put(condition: &Condition<'_>, key: &[u8], value: &[u8], lease: i64) -> TxnRequest {
    let put = PutRequest { key: key.to_vec(), value: value.to_vec(), lease };
    TxnRequest {
        compare: vec![compare(condition, key)],
        success: vec![op(Request::RequestPut(put))],
        failure: vec![range(key)],
    }
}

/// Deletes a key, and replies what it was.
pub(crate) fn delete(condition: &Condition<'_>, key: &[u8]) -> TxnRequest {
    let delete = DeleteRangeRequest { key: key.to_vec(), prev_kv: true };
    TxnRequest {
        compare: vec![compare(condition, key)],
        success: vec![op(Request::RequestDeleteRange(delete))],
        failure: vec![],
    }
}

/// Returns the step that deletes a further key.
pub(crate) fn also_delete(key: &str) -> RequestOp {
    op(Request::RequestDeleteRange(DeleteRangeRequest { key: key.into(), prev_kv: false }))
}

/// Returns the key that the transaction has read or deleted.
pub(crate) fn found(reply: TxnResponse) -> Option<KeyValue> {
    match reply.responses.into_iter().next()?.response? {
        Response::ResponseRange(range) => range.kvs.into_iter().next(),
        Response::ResponseDeleteRange(deleted) => deleted.prev_kvs.into_iter().next(),
        Response::ResponsePut(_) => None,
    }
}

fn compare(condition: &Condition<'_>, key: &[u8]) -> Compare {
    let (target, value) = match condition {
        Condition::Free => (CompareTarget::Create, TargetUnion::CreateRevision(0)),
        Condition::ChangedAt(revision) => (CompareTarget::Mod, TargetUnion::ModRevision(*revision)),
        Condition::Value(value) => (CompareTarget::Value, TargetUnion::Value(value.to_vec())),
    };
    Compare { target: target.into(), key: key.to_vec(), target_union: Some(value), ..Compare::default() }
}

fn range(key: &[u8]) -> RequestOp {
    op(Request::RequestRange(RangeRequest::of(key)))
}

const fn op(request: Request) -> RequestOp {
    RequestOp { request: Some(request) }
}

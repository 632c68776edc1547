//! Checks the values of leases with a label, and what clients are told of holders.

use redlock_core::{Error, Token};
use redlock_driver::Holder;

use crate::choices::Millis;
use crate::coverage::Situation;
use crate::world::history::Short;
use crate::world::state::State;

impl State {
    /// Checks that all commands with one token have the same value.
    pub(crate) fn check_value(&mut self, token: Token, value: &str) {
        let is_same = self
            .history
            .values
            .entry(token)
            .or_insert_with(|| value.to_owned())
            == value;
        self.require(
            "value",
            is_same,
            format_args!("{} has a second value: {value}", Short(token)),
        );
    }

    /// Compares the result of `holder` with what the servers have replied since the call began.
    pub(crate) fn check_reported_holder(
        &mut self,
        client: usize,
        key: &str,
        begun: Millis,
        result: &Result<Option<Holder>, Error>,
    ) {
        let reads = self
            .history
            .reads
            .iter()
            .filter(|read| read.at >= begun && read.key == key);
        let has_majority = |matches: &dyn Fn(Option<&Holder>) -> bool| {
            let replied = |node| {
                reads
                    .clone()
                    .any(|read| self.replies_for(read.node, node) && matches(read.holder.as_ref()))
            };
            self.count_nodes(replied) >= self.scenario.quorum()
        };
        let is_true = match result {
            Ok(Some(holder)) => has_majority(&|found| found == Some(holder)),
            Ok(None) => {
                let mut seen = reads.clone().filter_map(|read| read.holder.as_ref());
                has_majority(&|_| true)
                    && seen.all(|holder| has_majority(&|found| found != Some(holder)))
            }
            Err(Error::HolderUnknown(_)) => {
                self.count_nodes(|node| self.is_disturbed(client, node, begun)) > 0
            }
            Err(error) => *error == Error::Closed && self.closed_at[client].is_some(),
        };
        if matches!(result, Ok(Some(holder)) if holder.label().is_some()) {
            self.count(Situation::HolderWithLabel.name());
        }
        self.require(
            "holder",
            is_true,
            format_args!("client {client} is told of {key}: {result:?}"),
        );
    }
}

//! Checks the settings of a lock against each other, and against what its nodes can do.

use std::sync::Arc;

use redlock_core::{ConfigError, CounterSharing, Error, FencingUnsupported, LeaseSpec};

use super::Lock;
use super::acquire::Acquirer;
use crate::node::store_of;
use crate::node::transport::Transport as _;
use crate::redis::slot_rules::hash_slot;
use crate::request::NodeSettings;
use crate::runtime::Runtime;

impl<R: Runtime> Lock<R> {
    /// Builds the description of this lock's leases, or fails with the first setting that cannot
    /// work.
    #[inline(never)]
    pub(super) fn build_spec(&self) -> Result<LeaseSpec, Error> {
        let nodes = &self.acquirer.context().nodes;
        let config = self.builder.clone().build()?.for_store(store_of(nodes));
        if self.resources().is_empty() {
            return Err(no_resource());
        }

        // These belong to the nodes, which all locks of the manager share.
        let defaults = self.acquirer.defaults();
        NodeSettings::require_same(&config, defaults.config())?;

        let mut spec = LeaseSpec::new(
            Arc::clone(&self.resource),
            Arc::clone(defaults.nodes()),
            config,
        )?;
        if let Some(resources) = &self.several {
            spec = spec.for_resources(&**resources)?;
            self.check_several(resources)?;
        }
        if let Some(label) = &self.label {
            self.acquirer.require_labels()?;
            spec = spec.with_label(Arc::clone(label))?;
        }

        match &self.fencing {
            Some(fencing) => self.add_fencing(spec, fencing),
            None if self.acquirer.always_fences() => always_fenced(spec, &self.acquirer),
            None => Ok(spec),
        }
    }

    /// Adds the fencing counter with this key, if the nodes can keep it.
    fn add_fencing(&self, spec: LeaseSpec, fencing: &Arc<str>) -> Result<LeaseSpec, Error> {
        // The client proposes a fencing number if several nodes must agree on it, or if it follows
        // the clock. The proposal is an extra of the command.
        let nodes = spec.nodes().len();
        let needs_extras = nodes > 1 || spec.config().fencing_by_clock();
        if needs_extras && !self.acquirer.context().nodes.supports_extras() {
            return Err(FencingUnsupported { nodes }.into());
        }

        // A shared counter needs a further script only to settle different numbers between nodes.
        if self.counter_sharing == CounterSharing::Declared && nodes > 1 {
            self.acquirer
                .require_redis("shared_fencing on several nodes")?;
        }
        let spec = spec.with_counter_sharing(self.counter_sharing);

        // The scripts of a queue name their own keys.
        let spec = if self.acquirer.context().counters.is_of_claims {
            spec.with_unsent_fencing_key(Arc::clone(fencing))?
        } else {
            spec.with_fencing(Arc::clone(fencing))?
        };

        // One script uses both keys, so on a cluster they must be in one slot.
        let resource_slot = hash_slot(self.resource.as_bytes());
        let fencing_slot = hash_slot(fencing.as_bytes());
        if self.acquirer.is_cluster() && resource_slot != fencing_slot {
            return Err(ConfigError::CrossSlot {
                resource: self.resource.as_ref().into(),
                resource_slot,
                fencing_key: fencing.as_ref().into(),
                fencing_slot,
            }
            .into());
        }

        Ok(spec)
    }

    /// Checks whether the nodes can lock all of these resources in one step.
    fn check_several(&self, resources: &[Arc<str>]) -> Result<(), ConfigError> {
        if !self.acquirer.context().nodes.supports_several_resources() {
            return Err(ConfigError::SeveralResourcesUnsupported);
        }
        if !self.acquirer.is_cluster() {
            return Ok(());
        }

        let slot = hash_slot(self.resource.as_bytes());
        let elsewhere = resources
            .iter()
            .find(|resource| hash_slot(resource.as_bytes()) != slot);
        match elsewhere {
            None => Ok(()),
            Some(other) => Err(ConfigError::ResourcesCrossSlot {
                first: self.resource.as_ref().into(),
                second: other.as_ref().into(),
            }),
        }
    }
}

/// Returns the error for an empty list of resources.
pub(crate) fn no_resource() -> Error {
    let field = "the number of resources";
    ConfigError::Zero { field }.into()
}

/// Adds a fencing token that the node makes without a counter. The name of the counter only has to
/// differ from all resources.
pub(super) fn always_fenced(
    spec: LeaseSpec,
    acquirer: &Acquirer<impl Runtime>,
) -> Result<LeaseSpec, Error> {
    // Such a token does not follow the clock, so a lock that asks for that gets an error on etcd,
    // whose cluster is one node, and no token on other transports.
    if spec.config().fencing_by_clock() {
        return if acquirer.refuses_fencing_by_clock() {
            Err(FencingUnsupported { nodes: 1 }.into())
        } else {
            Ok(spec)
        };
    }

    let unused = spec.resources().concat() + ":fence";
    spec.with_unsent_fencing_key(unused.into())
}

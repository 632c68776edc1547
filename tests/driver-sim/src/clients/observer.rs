//! Asks who holds a resource, and watches it for a while.

use redlock_driver::Manager;
use tokio::time::timeout;

use super::caller::Caller;
use crate::checks::verdict::Bound;
use crate::choices::millis;
use crate::coverage::counted;
use crate::exemptions::Exemption;

impl Caller {
    pub(super) async fn observe(&mut self) {
        let (world, manager, client) = (&self.world, &self.manager, self.client);
        let (key, begun) = (self.choices.one_of(world.scenario.resources), world.now());
        if self.choices.one_in(2) {
            let result = counted!(world, Manager::holder(manager, key)).await;

            let limit = millis(manager.config().operation_timeout());
            let mut bound = Bound::new(limit);

            // After a failure, `lock_any` reads each of its resources, which can fill the window.
            if world.state().may_lack_room(client, begun) {
                bound.allow(Exemption::FullWindow, limit);
            }
            world.state().check_duration(client, "holder", begun, bound);

            return world
                .state()
                .check_reported_holder(client, key, begun, &result);
        }
        let watching = async {
            let mut watch = counted!(world, Manager::watch_holder(manager, key));
            let (mut last, mut begun) = (None, begun);
            while let Some(result) = watch.next().await {
                let mut state = world.state();
                state.check_reported_holder(client, key, begun, &result);
                state.require(
                    "holder",
                    last.as_ref() != Some(&result),
                    format_args!("{result:?} comes twice"),
                );
                (last, begun) = (Some(result), state.now);
            }
        };
        let _ = timeout(self.choices.span(0..=5 * world.scenario.timeout), watching).await;
    }
}

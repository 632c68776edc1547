//! Acquires a lease: waits for the permit, and starts the state machine.

use std::sync::{Arc, OnceLock};

use redlock_core::{ConfigError, Error, Instant, LeaseMachine, LeaseSpec, Ticket, Token};

use super::split_vote::settle_split_vote;
use crate::api::lease::Lease;
use crate::lease::{Context, LeaseInner, Operation, Stopwatch};
use crate::node::Node;
use crate::request::MANAGER_LEN;
use crate::runtime::{LeaseSeed, RandomPool, Runtime, timeout};
use crate::wait::{AcquireMode, Permit, PermitGate, Pools, Turn};

/// The state that the callers of one manager share while they acquire leases.
pub(crate) struct Acquirer<R> {
    context: Arc<Context<R>>,
    gate: Arc<PermitGate>,
    pools: Pools,
    random: RandomPool,
    /// The first bytes of all tokens of this manager. Set when the first token is made.
    id: OnceLock<[u8; MANAGER_LEN]>,
    always_fences: bool,
}

impl<R: Runtime> Acquirer<R> {
    pub(crate) fn new(context: Arc<Context<R>>) -> Self {
        let (gate, random) = (Arc::default(), RandomPool::default());
        let always_fences = matches!(&*context.nodes, [node] if node.abilities().always_fences);
        let pools = Pools::new(Arc::clone(&context.nodes));
        Self {
            context,
            gate,
            pools,
            random,
            id: OnceLock::new(),
            always_fences,
        }
    }

    pub(crate) fn runtime(&self) -> &R {
        &self.context.runtime
    }

    pub(crate) fn context(&self) -> &Context<R> {
        &self.context
    }

    pub(crate) const fn pools(&self) -> &Pools {
        &self.pools
    }

    /// Whether a caller of this lease would have to wait, as far as this manager knows.
    pub(crate) fn is_contended(&self, spec: &LeaseSpec, now: Instant) -> bool {
        self.context.check_process().is_ok()
            && (spec
                .resources()
                .iter()
                .any(|resource| self.gate.is_used(resource))
                || self.context.recent.would_wait(
                    spec.resource(),
                    now,
                    spec.config().retry_delay(),
                ))
    }

    pub(crate) fn is_cluster(&self) -> bool {
        self.context.nodes.iter().any(Node::is_cluster)
    }

    /// Whether all nodes get the numbers that fenced acquires propose.
    pub(crate) fn supports_extras(&self) -> bool {
        self.context.nodes.iter().all(Node::supports_extras)
    }

    /// Whether all nodes can lock several resources in one step.
    pub(crate) fn supports_several_resources(&self) -> bool {
        self.context
            .nodes
            .iter()
            .all(|node| node.abilities().supports_several_resources)
    }

    /// Fails unless all nodes can run the scripts of this feature.
    pub(crate) fn require_redis(&self, feature: &'static str) -> Result<(), ConfigError> {
        let reason = "it needs Redis, and a node is etcd or a transport of your own";
        let supported = self
            .context
            .nodes
            .iter()
            .all(|node| node.abilities().supports_overrides);
        supported
            .then_some(())
            .ok_or(ConfigError::Unsupported { feature, reason })
    }

    /// Fails unless all nodes store labels.
    pub(crate) fn require_labels(&self) -> Result<(), ConfigError> {
        self.context
            .nodes
            .iter()
            .try_for_each(|node| node.abilities().require_holders("label"))
    }

    /// Whether each lease has a fencing token, although its user names no counter.
    pub(crate) const fn always_fences(&self) -> bool {
        self.always_fences
    }

    /// Sets the first bytes of all tokens, unless one was made already.
    pub(crate) fn set_id(&self, id: [u8; MANAGER_LEN]) {
        self.id.get_or_init(|| id);
    }

    /// Cancels all callers that wait for a permit or in a pool.
    pub(crate) fn close(&self) {
        self.gate.close();
        self.pools.close();
    }

    /// Acquires a lease. `hold_at_least` applies to it from [`Lease::into_use`] on.
    /// `part_of` is when the call began, if that acquires several leases or chooses among them.
    pub(crate) async fn acquire(
        &self,
        spec: LeaseSpec,
        mode: AcquireMode,
        part_of: Option<Instant>,
    ) -> Result<Lease<R>, Error> {
        self.context.check_process()?;
        self.context.wait_for_listener().await;

        let may_split = matches!(mode, AcquireMode::Attempts) && self.context.nodes.len() > 1;
        // Callers whose time ends together share one attempt. Only the caller that has made it settles the vote.
        let mut has_asked = false;
        let acquired = match self
            .try_acquire(&spec, mode, part_of, || has_asked = true)
            .await
        {
            Err(Error::NotAcquired(failure)) if may_split && has_asked => {
                // The stats have counted this call with its failure. So the repetitions run as parts, which are not
                // counted as calls.
                let begun = part_of.unwrap_or_else(|| self.runtime().now());
                let attempt = || self.try_acquire(&spec, AcquireMode::Once, Some(begun), || ());
                // Boxed, so that the future of each acquire stays small.
                let settled =
                    Box::pin(settle_split_vote(&self.context, &spec, failure, attempt)).await;
                if part_of.is_none() {
                    settled.map(Lease::part_into_use)
                } else {
                    settled
                }
            }
            acquired => acquired,
        };

        self.context.flush_events().await;
        self.explain(acquired).await
    }

    /// Takes over a lease. It waits behind no other caller, because those wait for the end of this lease.
    pub(crate) async fn take_over(
        &self,
        spec: LeaseSpec,
        ticket: &Ticket,
    ) -> Result<Lease<R>, Error> {
        self.context.check_process()?;
        self.require_redis("take_over")?;
        self.context.wait_for_listener().await;

        let acquired = self.try_take_over(spec, ticket).await;
        self.context.flush_events().await;
        self.explain(acquired).await
    }

    async fn try_take_over(&self, spec: LeaseSpec, ticket: &Ticket) -> Result<Lease<R>, Error> {
        let runtime = &self.context.runtime;
        let (token, jitter_seed) = self.token(
            self.random
                .next(runtime.now(), |bytes| runtime.fill_with_random(bytes))?,
        )?;
        let now = runtime.now();
        let (series, _) = self.context.recent.enter(spec.resource(), now, now, None);
        let machine = LeaseMachine::new(spec, token, jitter_seed);
        let lease = LeaseInner::new(
            Arc::clone(&self.context),
            machine,
            Turn::default(),
            series,
            None,
        );
        lease.register()?;
        let handle = Lease::new(Arc::clone(&lease));
        lease.take_over(ticket).await?;
        Ok(handle)
    }

    /// Tells a closed manager from a runtime that stops.
    async fn explain(&self, acquired: Result<Lease<R>, Error>) -> Result<Lease<R>, Error> {
        if matches!(acquired, Err(Error::NoRuntime)) && self.context.leases.is_closed() {
            // When the manager is closed, its leases end with the same error as when their runtime stops.
            return Err(Error::Closed);
        }
        if matches!(acquired, Err(Error::NoRuntime)) && self.context.runtime.spawn(async {}).is_ok()
        {
            // The runtime is shutting down. It ends a task only when the task yields, and a caller may acquire in a
            // loop.
            timeout::yield_now().await;
        }
        acquired
    }

    async fn try_acquire(
        &self,
        spec: &LeaseSpec,
        mode: AcquireMode,
        part_of: Option<Instant>,
        on_gate_passed: impl FnOnce(),
    ) -> Result<Lease<R>, Error> {
        let runtime = &self.context.runtime;
        let begun = runtime.now();
        let config = spec.config();
        let stopwatch = Stopwatch::start(begun, part_of);
        let (turn, waited) = (self.gate.acquire_permit(runtime, spec, mode).await)
            .inspect_err(|error| self.context.on_permit_error(spec, stopwatch, error))?;
        on_gate_passed();
        let now = begun.saturating_add(waited);
        let (token, jitter_seed) = self.token(
            self.random
                .next(now, |bytes| runtime.fill_with_random(bytes))?,
        )?;
        // A caller without a permit, or with one attempt, has no time to let others go first.
        let may_wait = turn.permit.is_some() && waited < mode.max_permit_wait(config);
        // Leases on different sets of resources form a series by the one that they pass on to each other.
        let resource = spec
            .resources()
            .get(turn.passed_on)
            .unwrap_or_else(|| spec.resource());
        let (series, start) =
            self.context
                .recent
                .enter(resource, begun, now, may_wait.then(|| config.retry_delay()));
        let pauses = start.is_some();
        let machine = LeaseMachine::new(spec.clone(), token, jitter_seed);
        let several = turn
            .permit
            .as_ref()
            .filter(|_| spec.resources().len() > 1)
            .map(Permit::number);
        let lease = LeaseInner::new(Arc::clone(&self.context), machine, turn, series, start);
        lease.register()?;
        // From here on, dropping this future drops the lease, which deletes its keys.
        let handle = Lease::new(Arc::clone(&lease));
        // The validity starts here. An earlier reading of the clock is safe too, and saves a reading.
        let now = if waited.is_zero() {
            begun
        } else {
            runtime.now()
        };
        lease.acquire(
            now,
            mode.remaining_patience(config, begun, waited),
            pauses,
            stopwatch,
        )?;
        let acquired = async {
            lease
                .result_of(Operation::Acquire)
                .await
                .unwrap_or(Err(Error::NoRuntime))
        };
        if let Some(number) = several {
            let on_change = |has_turn| lease.on_permits_changed(has_turn);
            Box::pin(
                self.gate
                    .limit_reservations(runtime, number, config, acquired, on_change),
            )
            .await?;
            self.gate.on_acquired(number);
        } else {
            acquired.await?;
        }
        lease.notify_watcher();
        Ok(handle)
    }

    /// Makes the token of a lease, and the seed of its jitter. All tokens of a manager begin alike, so that it can tell its
    /// own keys from those of others; the other 12 bytes are random for each lease.
    fn token(&self, seed: LeaseSeed) -> Result<(Token, u64), Error> {
        let id = match self.id.get() {
            Some(id) => *id,
            None => {
                let mut id = [0; MANAGER_LEN];
                self.runtime().fill_with_random(&mut id)?;
                *self.id.get_or_init(|| id)
            }
        };
        let (mut token, mut jitter_seed) = ([0_u8; Token::LEN], [0_u8; size_of::<u64>()]);
        let (first, last) = seed.split_at(Token::LEN);
        token.copy_from_slice(first);
        jitter_seed.copy_from_slice(last);
        token[..MANAGER_LEN].copy_from_slice(&id);
        Ok((Token::from_bytes(token), u64::from_ne_bytes(jitter_seed)))
    }
}

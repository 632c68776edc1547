//! The steps of the demo. Each prints what happens, and checks its claim.

mod contention;
mod expiry;
mod fencing;
mod quorum;
mod renewal;
pub(crate) mod summary;

use crate::demo::Demo;
use crate::nodes::Nodes;
use crate::settings::Failure;

/// Runs the steps in their order until one fails.
pub(crate) async fn run(demo: &Demo) -> Result<(), Failure> {
    contention::show(demo).await?;
    renewal::show(demo).await?;
    expiry::show(demo).await?;
    match &demo.nodes {
        Nodes::Memory(servers) => quorum::show(demo, servers).await?,
        Nodes::Real(urls) => quorum::show_on_real_servers(demo, urls).await?,
    }
    fencing::show(demo).await
}

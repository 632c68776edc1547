//! Fetches programs from conda-forge into the cache.

use std::path::PathBuf;
use std::process::Command;

use super::cache::Cache;
use crate::cargo::output;

/// Returns the path of the program that has the name of its package. Fetches it if it is not in the cache.
pub(crate) fn install(package: &str, version: &str) -> Result<PathBuf, String> {
    let cache = Cache::of_the_environment()?;
    let folder = cache.folder(&format!("conda-{package}-{version}"), |folder| {
        output(Command::new("micromamba").arg("--version")).map_err(|reason| {
            format!("{package} {version} is fetched with micromamba: {reason}")
        })?;
        println!("  fetching {package} {version} from conda-forge");
        let mut command = Command::new("micromamba");
        command.args([
            "create",
            "--yes",
            "--quiet",
            "--override-channels",
            "--channel",
            "conda-forge",
        ]);
        // Keeps the downloads in the cache too.
        command
            .arg("--root-prefix")
            .arg(cache.folder("micromamba", |_| Ok(()))?);
        // Programs find their libraries by relative paths, so the cache can rename the folder.
        command
            .arg("--prefix")
            .arg(folder.join("env"))
            .arg(format!("{package}=={version}"));
        output(&mut command).map(drop)
    })?;
    Ok(folder.join("env/bin").join(package))
}

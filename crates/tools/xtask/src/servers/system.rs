//! Provides programs from the `PATH`, or else from packages of Debian or Ubuntu.

use std::path::{Path, PathBuf};
use std::{env, path};

use super::debian;
use super::program::Program;

/// A program that Debian and Ubuntu have.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct SystemProgram {
    pub(super) name: &'static str,
    pub(super) packages: Packages,
}

/// The packages that contain a program.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Packages {
    System(&'static [&'static str]),
    /// Those of earlier releases have a version that redlock does not support.
    Debian13(&'static [&'static str]),
}

impl SystemProgram {
    /// Finds the program on the `PATH`, or else unpacks its packages into the cache.
    pub(super) fn provide(&self) -> Result<Program, String> {
        let name = self.name;
        let unpack = || match self.packages {
            Packages::System(packages) => debian::unpack(name, packages),
            Packages::Debian13(packages) => debian::unpack_from_debian_13(name, packages),
        };
        let path = on_the_path(Path::new(name)).map_or_else(unpack, Ok);
        let advice = |reason| {
            format!("{name} is not on the PATH, and cannot be fetched: install it\n{reason}")
        };
        Program::at(&path.map_err(advice)?)
    }

    /// Does the same, unless the environment variable names a program.
    pub(super) fn provide_unless_named(&self, variable: &str) -> Result<Program, String> {
        let Some(name) = env::var_os(variable).map(PathBuf::from) else {
            return self
                .provide()
                .map_err(|reason| format!("{reason}\n{variable} can name the program."));
        };
        let found = on_the_path(&name).filter(|_| name.components().count() == 1);
        // Absolute, because tests run in the directories of their packages. Links are not resolved, because Redis chooses
        // what to do by the name that it is called by.
        let path = path::absolute(found.unwrap_or(name)).map_err(|error| error.to_string());
        path.and_then(|path| Program::at(&path))
            .map_err(|reason| format!("{variable}: {reason}"))
    }
}

fn on_the_path(name: &Path) -> Option<PathBuf> {
    env::split_paths(&env::var_os("PATH")?)
        .map(|folder| folder.join(name))
        .find(|path| path.is_file())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn programs_are_found_on_the_path() {
        let shell = on_the_path(Path::new("sh")).unwrap();
        assert!(
            shell.is_absolute() && shell.is_file(),
            "{}",
            shell.display()
        );
        assert_eq!(on_the_path(Path::new("no-such-program")), None);
    }
}

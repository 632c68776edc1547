//! Fetches programs and libraries from Debian packages. Libraries of a newer Debian let programs run that were built
//! for a newer system.
//!
//! Apt gets its own configuration, with the mirror of the system, and packages are only unpacked. So nothing in the
//! system changes.

use std::ffi::OsStr;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::packages;
use crate::cargo::output;

/// Packages with libraries, and the suite that they are in.
#[derive(Debug)]
pub(super) struct Libraries {
    suite: &'static str,
    packages: &'static [&'static str],
}

/// The libraries for C and C++ programs that were built with glibc up to 2.41 and GCC up to 14.
pub(super) const NEWER: Libraries =
    Libraries { suite: "trixie", packages: &["libc6", "libstdc++6", "libgcc-s1"] };

impl Libraries {
    /// Returns the name of the folder to unpack into.
    pub(super) fn folder(&self) -> String {
        format!("debian-{}-libraries", self.suite)
    }

    /// Returns the path of the dynamic loader.
    pub(super) fn loader(&self, folder: &Path) -> PathBuf {
        folder.join("usr/lib64/ld-linux-x86-64.so.2")
    }

    /// Returns the folder of the libraries.
    pub(super) fn directory(&self, folder: &Path) -> PathBuf {
        folder.join(LIBRARIES)
    }

    /// Fetches the packages and unpacks them into `folder`.
    pub(super) fn fetch(&self, folder: &Path) -> Result<(), String> {
        unpack(self.suite, self.packages, folder)?;
        let (loader, directory) = (self.loader(folder), self.directory(folder));
        if let Some(missing) = [&loader, &directory.join("libstdc++.so.6")].into_iter().find(|f| !f.exists())
        {
            return Err(format!("no {} in the packages of Debian's {}", missing.display(), self.suite));
        }
        Ok(())
    }
}

/// Packages with a program and the libraries that it needs, except those of C.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Package {
    pub(super) suite: &'static str,
    /// The first one has the program.
    pub(super) packages: &'static [&'static str],
    /// The path of the program in the package. Its last part is the name that the program must have.
    pub(super) program: &'static str,
}

impl Package {
    /// Returns the name of the folder to unpack into.
    pub(super) fn folder(&self) -> String {
        format!("debian-{}-{}", self.suite, self.packages.first().copied().unwrap_or_default())
    }

    /// Returns the name that the program must have.
    pub(super) fn program_name(&self) -> &'static OsStr {
        Path::new(self.program).file_name().unwrap_or_default()
    }

    /// Fetches the packages, and copies the program into `folder`.
    pub(super) fn fetch(&self, folder: &Path) -> Result<PathBuf, String> {
        if !cfg!(all(target_os = "linux", target_arch = "x86_64")) {
            return Err(format!("{} is fetched for Linux on x86-64 only", self.program));
        }
        unpack(self.suite, self.packages, folder)?;
        let (found, program) = (folder.join(self.program), folder.join(self.program_name()));
        // Copied, because it may be a link to a program with another name.
        fs::copy(&found, &program).map_err(|error| format!("{}: {error}", found.display()))?;
        Ok(program)
    }
}

/// The folder of the libraries in a package.
pub(super) const LIBRARIES: &str = "usr/lib/x86_64-linux-gnu";

/// Fetches packages and unpacks them into `folder`.
fn unpack(suite: &str, packages: &[&str], folder: &Path) -> Result<(), String> {
    println!("  fetching {} of Debian's {suite} from the package mirror", packages.join(", "));
    let apt = fetch_packages(suite, packages, folder).map_err(|reason| {
        format!("packages of Debian's {suite} cannot be fetched from the mirror\n{reason}")
    })?;
    fs::remove_dir_all(&apt).map_err(|error| format!("{}: {error}", apt.display()))
}

/// Fetches packages and unpacks them. Returns the folder with the files of apt, which are not needed any more.
fn fetch_packages(suite: &str, packages: &[&str], folder: &Path) -> Result<PathBuf, String> {
    for tool in ["apt-get", "dpkg-deb"] {
        output(Command::new(tool).arg("--version"))
            .map_err(|reason| format!("{reason}\nThis needs Debian or Ubuntu, or their {tool}."))?;
    }
    if !Path::new(KEYRING).exists() {
        return Err(format!("{KEYRING} is not there\nInstall it: `apt-get install debian-archive-keyring`"));
    }
    let mirror = mirror()?;
    let apt = folder.join("apt");
    let text = |error: std::io::Error| format!("{}: {error}", apt.display());
    for directory in ["lists/partial", "cache/archives/partial", "preferences", "packages"] {
        fs::create_dir_all(apt.join(directory)).map_err(text)?;
    }
    let source = format!("deb [signed-by={KEYRING}] {mirror} {suite} main\n");
    fs::write(apt.join("status"), "").map_err(text)?;
    fs::write(apt.join("sources.list"), source).map_err(text)?;
    let config = apt.join("apt.conf");
    fs::write(&config, configuration(&apt)).map_err(text)?;

    let apt_get = || {
        let mut command = Command::new("apt-get");
        command.env("APT_CONFIG", &config).arg("-qq");
        command
    };
    output(apt_get().arg("update"))?;
    // Fetches only these packages, without their dependencies.
    output(apt_get().arg("download").args(packages).current_dir(apt.join("packages")))?;
    let packages = fs::read_dir(apt.join("packages")).map_err(text)?;
    for package in packages.flatten().map(|entry| entry.path()) {
        if package.extension() == Some(OsStr::new("deb")) {
            output(Command::new("dpkg-deb").arg("-x").args([&package, folder]))?;
        }
    }
    Ok(apt)
}

/// Returns a configuration for apt that keeps all files in `directory`. Apt still uses the system's keys and proxy.
fn configuration(directory: &Path) -> String {
    let directory = directory.display();
    format!(
        "Dir::State \"{directory}\";\n\
         Dir::State::status \"{directory}/status\";\n\
         Dir::Cache \"{directory}/cache\";\n\
         Dir::Etc::sourcelist \"{directory}/sources.list\";\n\
         Dir::Etc::sourceparts \"-\";\n\
         Dir::Etc::preferences \"-\";\n\
         Dir::Etc::preferencesparts \"{directory}/preferences\";\n\
         APT::Architecture \"amd64\";\n\
         APT::Architectures \"amd64\";\n\
         APT::Sandbox::User \"\";\n\
         Acquire::Languages \"none\";\n\
         APT::Update::Error-Mode \"any\";\n\
         Acquire::Retries \"2\";\n\
         Acquire::IndexTargets::deb::DEP-11::DefaultEnabled \"false\";\n"
    )
}

/// Returns the URL of the Debian mirror that the system uses.
fn mirror() -> Result<String, String> {
    let query = || {
        let format = "$(ORIGIN)/$(LABEL)/$(CREATED_BY) $(REPO_URI)";
        output(Command::new("apt-get").args(["indextargets", "--format", format]))
            .map(|list| mirror_in(&list))
    };
    if let Some(mirror) = query()? {
        return Ok(mirror);
    }
    // On a new machine apt has no package lists yet.
    packages::update_lists()?;
    query()?.ok_or_else(|| "apt knows no Debian mirror; is there one in its sources.list?".to_owned())
}

/// Finds the mirror of the main archive. The one of the security updates has another label.
fn mirror_in(list: &str) -> Option<String> {
    list.lines().find_map(|line| line.strip_prefix("Debian/Debian/Packages ")).map(str::to_owned)
}

const KEYRING: &str = "/usr/share/keyrings/debian-archive-keyring.gpg";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mirror_of_the_main_archive_is_chosen() {
        let list = "Debian/Debian-Security/Packages http://mirror.invalid/debian-security/\n\
                    Debian/Debian/DEP-11 http://mirror.invalid/other/\n\
                    Debian/Debian/Packages http://mirror.invalid/debian/\n";
        assert_eq!(mirror_in(list).as_deref(), Some("http://mirror.invalid/debian/"));
        assert_eq!(mirror_in("Ubuntu/Ubuntu/Packages http://mirror.invalid/ubuntu/\n"), None);
        assert_eq!(mirror_in(""), None);
    }

    #[test]
    fn apt_keeps_its_files_in_the_given_directory() {
        let config = configuration(Path::new("/a b"));
        assert!(config.contains("Dir::State::status \"/a b/status\";\n"), "{config}");
        assert!(config.contains("Dir::Etc::sourceparts \"-\";\n"), "{config}");
    }
}

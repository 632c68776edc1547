//! Keeps fetched servers in a folder outside the workspace, which all checkouts share.

use std::mem::DropGuard;
use std::path::{Path, PathBuf};
use std::{env, fs, path, process};

use crate::cleanup;

/// Folders by name. A folder is filled under a temporary name and then renamed, so one that exists is complete.
#[derive(Debug)]
pub(crate) struct Cache {
    root: PathBuf,
}

impl Cache {
    /// Uses the folder that the environment names, or the user's cache directory.
    pub(crate) fn of_the_environment() -> Result<Self, String> {
        let named = |variable| {
            env::var_os(variable)
                .filter(|value| !value.is_empty())
                .map(PathBuf::from)
        };
        let root = named(VARIABLE)
            .or_else(|| named("XDG_CACHE_HOME").map(|cache| cache.join("redlock/servers")))
            .or_else(|| named("HOME").map(|home| home.join(".cache/redlock/servers")));
        let root = root.ok_or_else(|| {
            format!("neither HOME nor XDG_CACHE_HOME is set; name a folder to keep servers in: {VARIABLE}")
        })?;
        // Absolute, because tests run in other directories.
        let root = path::absolute(&root).map_err(|error| format!("{}: {error}", root.display()))?;
        Ok(Self { root })
    }

    /// Uses the folder `root`.
    pub(crate) fn at(root: PathBuf) -> Self {
        Self { root }
    }

    /// Returns the folder `name`. If it is missing, `fill` fills it.
    pub(crate) fn folder(
        &self,
        name: &str,
        fill: impl FnOnce(&Path) -> Result<(), String>,
    ) -> Result<PathBuf, String> {
        let folder = self.root.join(name);
        if folder.is_dir() {
            return Ok(folder);
        }
        let partial = self.root.join(format!(".{name}-{}", process::id()));
        let partial = DropGuard::new(partial, |partial| {
            // Fails if the folder is renamed. One that is left has a temporary name, and is not used.
            let _ = fs::remove_dir_all(partial);
        });
        cleanup::remove_on_exit(&partial)
            .and_then(|()| fs::create_dir_all(&*partial))
            .map_err(|error| {
                format!(
                    "{}: {error}\n{VARIABLE} can name another folder to keep servers in",
                    partial.display()
                )
            })?;
        fill(&partial)?;
        match fs::rename(&*partial, &folder) {
            Ok(()) => Ok(folder),
            // Another process has filled the folder in the meantime.
            Err(_) if folder.is_dir() => Ok(folder),
            Err(error) => Err(format!("{}: {error}", folder.display())),
        }
    }
}

/// The environment variable that names the folder.
const VARIABLE: &str = "REDLOCK_SERVERS_DIR";

#[cfg(test)]
mod tests {
    use super::*;

    /// A cache that is removed after the test.
    struct TestCache(Cache);

    impl TestCache {
        fn new(name: &str) -> Self {
            let root = env::temp_dir().join(format!("redlock-cache-{name}-{}", process::id()));
            Self(Cache { root })
        }

        fn names(&self) -> Vec<String> {
            let entries = fs::read_dir(&self.0.root).unwrap();
            entries
                .map(|entry| entry.unwrap().file_name().into_string().unwrap())
                .collect()
        }
    }

    impl Drop for TestCache {
        fn drop(&mut self) {
            let _ = fs::remove_dir_all(&self.0.root);
        }
    }

    fn write(text: &'static str) -> impl FnOnce(&Path) -> Result<(), String> {
        move |folder| fs::write(folder.join("file"), text).map_err(|error| error.to_string())
    }

    #[test]
    fn folder_is_filled_once() {
        let cache = TestCache::new("once");
        let folder = cache.0.folder("a-1", write("first")).unwrap();
        assert_eq!(
            cache.0.folder("a-1", |_| Err("again".to_owned())),
            Ok(folder.clone())
        );
        assert_eq!(fs::read_to_string(folder.join("file")).unwrap(), "first");
    }

    #[test]
    fn partly_filled_folder_is_not_used() {
        let cache = TestCache::new("half");
        let failed = cache.0.folder("a-1", |folder| {
            write("half")(folder)?;
            assert!(!cache.0.root.join("a-1").exists());
            Err("the network is gone".to_owned())
        });
        assert_eq!(failed, Err("the network is gone".to_owned()));
        assert_eq!(cache.names(), Vec::<String>::new());
    }

    #[test]
    fn folder_of_a_faster_process_is_used() {
        let cache = TestCache::new("race");
        let slow = cache.0.folder("a-1", |folder| {
            write("slow")(folder)?;
            let other = cache.0.root.join("a-1");
            fs::create_dir(&other).unwrap();
            write("fast")(&other)
        });
        assert_eq!(
            fs::read_to_string(slow.unwrap().join("file")).unwrap(),
            "fast"
        );
        assert_eq!(cache.names(), ["a-1"]);
    }
}

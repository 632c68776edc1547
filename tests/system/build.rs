//! Writes each Rust example of the READMEs and the guide to a file, which `readmes.rs` or `guide` in `tests/runtimes` includes.

use std::error::Error;
use std::path::{Path, PathBuf};
use std::{env, fs};

// As a dependency of this script, its package would build the driver once more.
#[allow(dead_code, unreachable_pub, reason = "one function is needed")]
#[path = "../harness/src/manual.rs"]
mod manual;

/// The pages of the manual whose examples are included by a test.
const PAGES: [&str; 12] = [
    "errors",
    "guide/1-first-lock",
    "guide/2-holding-a-lease",
    "guide/3-waiting-and-errors",
    "guide/4-fencing",
    "guide/5-redlock-mode",
    "guide/6-testing",
    "recipes/leader",
    "recipes/queue-worker",
    "reference/connecting",
    "reference/settings",
    "reference/several-resources",
];

fn main() -> Result<(), Box<dyn Error>> {
    let out = PathBuf::from(env::var("OUT_DIR")?);
    extract(Path::new("../../README.md"), &out.join("root"))?;
    for folder in fs::read_dir("../../crates")? {
        let folder = folder?;
        let readme = folder.path().join("README.md");
        if readme.exists() {
            extract(&readme, &out.join(folder.file_name()))?;
        }
    }
    for page in PAGES {
        extract(Path::new(&format!("../../docs/{page}.md")), &out.join(page))?;
    }
    Ok(())
}

fn extract(readme: &Path, out: &Path) -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed={}", readme.display());
    fs::create_dir_all(out)?;
    let page = fs::read_to_string(readme)?;
    let examples = manual::code_blocks(&page).filter(|(language, _)| language.starts_with("rust"));
    for (number, (_, code)) in examples.enumerate() {
        let code = without_addresses(code);
        let code = if code.contains("fn ") {
            code
        } else {
            format!("{{\n{code}}}")
        };
        fs::write(out.join(format!("{number}.rs")), code)?;
    }
    Ok(())
}

/// Replaces each string that is a URL by the address of a server of the test.
fn without_addresses(code: &str) -> String {
    let is_url = |text: &&str| text.contains("://") && *text != "://";
    let urls = code.split('"').filter(is_url);
    urls.fold(code.to_owned(), |code, url| {
        code.replace(&format!("\"{url}\""), "crate::readmes::next_url()")
    })
}

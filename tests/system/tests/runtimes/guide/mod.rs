//! The Rust programs of the manual, as they are printed. `build.rs` extracts them.

/// Includes examples by their chapter and their numbers there.
macro_rules! include_examples {
    ($chapter:literal: $($number:literal)*) => {
        $(include!(concat!(std::env!("OUT_DIR"), "/", $chapter, "/", $number, ".rs"));)*
    };
}

/// Includes an example that has no function, as an expression.
macro_rules! fragment {
    ($chapter:literal: $number:literal) => {
        include!(concat!(
            std::env!("OUT_DIR"),
            "/",
            $chapter,
            "/",
            $number,
            ".rs"
        ))
    };
}

#[macro_use]
mod hello;

mod connecting;
mod errors;
mod fencing;
mod first_lock;
mod holding;
mod leader;
mod outage;
mod outliving;
mod process;
mod queue_worker;
mod redlock_mode;
mod semaphore;
mod settings;

use redlock_tests::manual::{code_blocks, commands};

mod testing {
    #[allow(unreachable_pub, reason = "it is a library in the guide")]
    mod invoices {
        include_examples!("guide/6-testing": 0);
    }
    include_examples!("guide/6-testing": 1 2);
}

#[test]
fn tests_of_the_reader_print_what_the_chapter_shows() {
    let page = chapter("guide/6-testing");
    let [(_, printed)] = commands(&page);
    let mut tests = std::process::Command::new(std::env::current_exe().unwrap());
    let output = tests
        .args(["guide::testing::", "--test-threads=1"])
        .output()
        .unwrap();
    let output = String::from_utf8(output.stdout)
        .unwrap()
        .replace("guide::testing::", "");
    assert_eq!(
        output
            .split_inclusive('\n')
            .filter(|line| line.contains("..."))
            .collect::<String>(),
        printed
    );
}

/// The programs are compiled with the dependencies of this package, which would hide a missing line.
#[test]
fn manifests_name_this_version_and_have_the_crates_that_their_chapters_use() {
    for name in [
        "guide/1-first-lock",
        "recipes/http-service",
        "recipes/leader",
        "recipes/queue-worker",
        "guide/6-testing",
    ] {
        let page = chapter(name);
        let text = |wanted| {
            code_blocks(&page)
                .filter(|block| block.0 == wanted)
                .map(|block| block.1)
                .collect()
        };
        let (manifest, code): (String, String) = (text("toml"), text("rust"));
        assert!(
            manifest.contains(concat!("version = \"", env!("CARGO_PKG_VERSION"), "\"")),
            "{name}"
        );
        for package in [
            "anyhow",
            "axum",
            "futures-util",
            "redis",
            "serde",
            "serde_json",
            "tokio",
            "tokio-util",
        ] {
            let is_used = code.contains(&format!("{}::", package.replace('-', "_")))
                || (package == "tokio-util" && code.contains("TaskTracker"));
            assert_eq!(
                manifest.contains(&format!("\n{package} = ")),
                is_used,
                "{package} in {name}"
            );
        }
    }
}

fn chapter(name: &str) -> String {
    std::fs::read_to_string(format!(
        "{}/../../docs/{name}.md",
        env!("CARGO_MANIFEST_DIR")
    ))
    .unwrap()
}

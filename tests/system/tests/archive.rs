//! The program in the archive of `cargo xtask dist` needs no library of the system, and has its manual.

use std::fs;
use std::process::Command;

use redlock_tests::harness::Dns;
use redlock_tests::tls::{Authority, TlsServer};

/// The root has no other program, so the job is a second `redlock`, which looks at the lease.
const SCRIPT: &str = r#"
    root=$1
    sha256sum --check ./*.sha256
    tar -xzf ./*.tar.gz --strip-components=1 --keep-directory-symlink -C "$root"
    test -f "$root/share/doc/redlock/docs/cli.md"
    cp /etc/resolv.conf "$root/etc"
    for folder in /dev /proc; do mkdir "$root$folder"; mount --rbind $folder "$root$folder"; done
    exec unshare --root "$root" /bin/redlock run --tls-ca /etc/ca.crt --resource a --label from-archive -- \
        /bin/redlock status --tls-ca /etc/ca.crt --resource a
"#;

#[test]
#[ignore = "needs the archive: cargo xtask dist"]
fn job_runs_in_an_empty_root_through_dns_and_tls() {
    let Some(_dns) = Dns::in_namespace() else {
        return;
    };
    let authority = Authority::new();
    let server = TlsServer::start(&authority, &authority.identity(Dns::HOST), false);
    let root = server.server.socket().with_file_name("root");
    fs::create_dir_all(root.join("etc")).unwrap();
    fs::write(root.join("etc/ca.crt"), authority.certificate()).unwrap();
    // The mounts need a namespace of their own, because the server's folder is deleted with all that is in it.
    let output = Command::new("unshare")
        .args(["--mount", "sh", "-ec", SCRIPT, "sh"])
        .arg(root)
        .current_dir(concat!(env!("CARGO_TARGET_TMPDIR"), "/../dist"))
        .env(
            "REDLOCK_NODES",
            format!("rediss://{}:{}", Dns::HOST, server.port()),
        )
        .env_remove("SSL_CERT_DIR")
        .env_remove("SSL_CERT_FILE")
        .output()
        .unwrap();
    assert!(
        String::from_utf8_lossy(&output.stdout).contains("from-archive"),
        "{output:?}"
    );
    assert!(
        output.status.success() && output.stderr.is_empty(),
        "{output:?}"
    );
}

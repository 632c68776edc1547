//! Hosts on which `redlock` sees less of its processes. Each exists only for one `redlock` and its command.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::process::{Command, Stdio};

use nix::libc;

use crate::support::{Files, Finished, can_run};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Host {
    Ordinary,
    /// An ordinary user under `hidepid=invisible`. The workers are hidden, as a program with a file capability is.
    Hidepid,
    NoProc,
    /// A seccomp filter refuses `PR_SET_CHILD_SUBREAPER`.
    NoSubreaper,
}

impl Host {
    pub(crate) const LIMITED: [Self; 3] = [Self::Hidepid, Self::NoProc, Self::NoSubreaper];

    /// Returns whether this machine can make it. If not, the test is reported as not run.
    pub(crate) fn is_available(self) -> bool {
        match self {
            Self::Ordinary => true,
            Self::Hidepid => can_run(&format!(
                "unshare --mount sh -c '{HIDEPID} && {AS_USER} true'"
            )),
            Self::NoProc => can_run(&format!("unshare --mount {NO_PROC}")),
            Self::NoSubreaper => can_run("grep -q Seccomp /proc/self/status && perl -e 1"),
        }
    }

    /// Prepares the folder of a job, and returns the shell for its workers.
    pub(crate) fn prepare(self, files: &Files) -> String {
        if self != Self::Hidepid {
            return "sh".to_owned();
        }
        fs::set_permissions(files, Permissions::from_mode(0o777)).unwrap();
        fs::write(files.path("redlock"), "").unwrap();
        // A process is hidden from a user who may not read its program.
        Finished::of(Command::new("install").args(["-m", "711", "/bin/sh", &files.text("sh")]))
            .succeeded();
        files.text("sh")
    }

    /// Returns a command that runs `redlock` on this host, with the same process id.
    pub(crate) fn wrap(self, redlock: Command, files: &Files) -> Command {
        // The other user may lack the permission for the folder of the build.
        let (built, mounted) = (env!("CARGO_BIN_EXE_redlock"), files.text("redlock"));
        let mut command = Command::new(if self == Self::NoSubreaper {
            "perl"
        } else {
            "unshare"
        });
        let shell = |script: String| ["--mount", "sh", "-ec", &script, "sh"].map(str::to_owned);
        match self {
            Self::Ordinary => return redlock,
            Self::Hidepid => command.args(shell(format!(
                "mount --bind '{built}' {mounted}; {HIDEPID}; exec {AS_USER} \"$@\""
            ))),
            Self::NoProc => command.args(shell(format!("{NO_PROC}; exec \"$@\""))),
            Self::NoSubreaper => command.args(["-e", &refuse_subreaper()]),
        };
        let words = redlock.get_args().map(|word| {
            if self == Self::Hidepid && word == built {
                mounted.as_ref()
            } else {
                word
            }
        });
        command
            .arg(redlock.get_program())
            .args(words)
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        for (name, _) in redlock.get_envs() {
            command.env_remove(name);
        }
        command
    }
}

const HIDEPID: &str = "mount -t proc -o hidepid=invisible proc /proc";
const NO_PROC: &str = "mount -t tmpfs none /proc";
const AS_USER: &str = "setpriv --reuid 65534 --regid 65534 --clear-groups";

/// Returns a Perl program that installs the filter, checks it, and runs its arguments.
fn refuse_subreaper() -> String {
    let (prctl, subreaper) = (libc::SYS_prctl, libc::PR_SET_CHILD_SUBREAPER);
    let (load, equals, end) = (
        libc::BPF_LD | libc::BPF_ABS,
        libc::BPF_JMP | libc::BPF_JEQ,
        libc::BPF_RET,
    );
    let (refuse, allow) = (
        libc::SECCOMP_RET_ERRNO | libc::EPERM.unsigned_abs(),
        libc::SECCOMP_RET_ALLOW,
    );
    // In `seccomp_data`, the number of the call is at offset 0, and its first argument at 16.
    format!(
        "my $code = pack '(SCCL)*', {load},0,0,0, {equals},0,3,{prctl}, {load},0,0,16, {equals},0,1,{subreaper},
             {end},0,0,{refuse}, {end},0,0,{allow};
         my $filter = pack 'S x![P] P', 6, $code;
         syscall {prctl}, {}, 1, 0, 0, 0;
         syscall {prctl}, {}, {}, $filter;
         syscall({prctl}, {subreaper}, 1) == -1 or die 'the filter does not work';
         exec @ARGV",
        libc::PR_SET_NO_NEW_PRIVS,
        libc::PR_SET_SECCOMP,
        libc::SECCOMP_MODE_FILTER,
    )
}

//! Parses the command line.

use redlock_sim::{Batch, Mode};

pub(crate) const HELP: &str = "\
Usage: cargo xtask sim [--seeds N] [--from SEED] [--seed S] [--trace] [--mode NAME]

  --seeds N     how many scenarios to run (20000)
  --from SEED   the first seed (0): a number, or hexadecimal such as a commit's hash
  --seed S      run this one only
  --trace       with --seed: show what happens, line by line
  --mode NAME   break an assumption, and expect two holders:
                clock-jump, restart-empty, short-guard, same-server, old-replies, excess-drift,
                reply-time, one-token, twice-sent, stopped-clock; or lost-counter, which gives
                wrong fencing tokens; or shared-server, which is harmless, or guarded-restart,
                which restart guards make up for
";

/// The number of scenarios without `--seeds`.
const DEFAULT_SEEDS: u64 = 20_000;

/// The task that the command line asks for.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Command {
    Run(Batch),
    Show { seed: u64, mode: Mode, trace: bool },
    Help,
}

impl Command {
    pub(crate) fn parse(args: impl IntoIterator<Item = String>) -> Result<Self, String> {
        let mut batch = Batch {
            from: 0,
            seeds: DEFAULT_SEEDS,
            mode: Mode::Sound,
        };
        let (mut only, mut trace) = (None, false);
        let mut args = args.into_iter();
        while let Some(arg) = args.next() {
            let mut value = || args.next().ok_or_else(|| format!("{arg} needs a value"));
            match arg.as_str() {
                "--seeds" => {
                    batch.seeds = value()?
                        .parse()
                        .map_err(|error| format!("{arg}: {error}"))?;
                }
                "--from" => batch.from = parse_seed(&value()?)?,
                "--seed" => only = Some(parse_seed(&value()?)?),
                "--mode" => batch.mode = value()?.parse()?,
                "--trace" => trace = true,
                "--help" | "-h" => return Ok(Self::Help),
                _ => return Err(format!("sim has no option {arg}")),
            }
        }
        match only {
            Some(seed) => Ok(Self::Show {
                seed,
                mode: batch.mode,
                trace,
            }),
            None if trace => Err("--trace needs --seed: one scenario at a time".to_owned()),
            None => Ok(Self::Run(batch)),
        }
    }
}

/// Parses a decimal number, or the first 16 digits of a hexadecimal one.
fn parse_seed(text: &str) -> Result<u64, String> {
    let hexadecimal =
        || u64::from_str_radix(text.trim_start_matches("0x").get(..16).unwrap_or(text), 16);
    text.parse()
        .or_else(|_| hexadecimal())
        .map_err(|_| format!("{text} is no seed"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &str) -> Result<Command, String> {
        Command::parse(line.split_whitespace().map(str::to_owned))
    }

    #[test]
    fn options_are_parsed() {
        assert!(matches!(
            parse(""),
            Ok(Command::Run(Batch {
                from: 0,
                seeds: DEFAULT_SEEDS,
                mode: Mode::Sound
            }))
        ));
        assert!(matches!(
            parse("--from 7 --seeds 9"),
            Ok(Command::Run(Batch {
                from: 7,
                seeds: 9,
                ..
            }))
        ));
        assert!(matches!(
            parse("--seed 7 --mode one-token --trace"),
            Ok(Command::Show {
                seed: 7,
                mode: Mode::OneToken,
                trace: true
            })
        ));
        assert!(matches!(parse("--seeds 4 --help"), Ok(Command::Help)));
    }

    #[test]
    fn invalid_options_are_rejected() {
        for (line, message) in [
            ("--sed 1", "sim has no option --sed"),
            ("--seed", "--seed needs a value"),
            ("--seed x", "x is no seed"),
            ("--seeds -1", "--seeds: invalid digit found in string"),
            ("--trace", "--trace needs --seed: one scenario at a time"),
        ] {
            assert_eq!(parse(line).unwrap_err(), message);
        }
        assert!(
            parse("--mode none")
                .unwrap_err()
                .starts_with("no such mode: none; there are sound, ")
        );
    }

    #[test]
    fn commit_hash_is_a_seed() {
        assert_eq!(parse_seed("17"), Ok(17));
        assert_eq!(
            parse_seed("f6c1a204212929ebd02427478be930550c83c5ce"),
            Ok(0xf6c1_a204_2129_29eb)
        );
        assert_eq!(parse_seed("0xff"), Err("0xff is no seed".to_owned()));
    }
}

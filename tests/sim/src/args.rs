//! Command-line parsing.

use std::str::FromStr;

use tenure_sim::{FamilyMutant, JobMutant, Mutant, Store, StoreMutant};

pub(crate) const USAGE: &str = "usage: tenure-sim --seeds N [--from S] | --minutes M | --seed S \
    [--quiet] | --mutants   [--outlive | --store NAME | --jobs | --partitions] \
    [--mutant NAME] [--threads T] [--json]
       tenure-sim scale [--sessions N,...] [--elections N,...] [--members M] [--ttl MS] [--rest S]
                        [--json]";

/// The command line.
#[derive(Debug, Default)]
pub(crate) struct Args {
    pub(crate) seeds: Option<u64>,
    pub(crate) first_seed: u64,
    pub(crate) seed: Option<u64>,
    pub(crate) minutes: Option<u64>,
    pub(crate) threads: usize,
    pub(crate) check_mutants: bool,
    /// Permanently lose all nodes but one.
    pub(crate) single_survivor: bool,
    pub(crate) store: Option<Store>,
    pub(crate) mutant: Option<Mutant>,
    pub(crate) store_mutant: Option<StoreMutant>,
    /// Run only the job series.
    pub(crate) jobs: bool,
    pub(crate) job_mutant: Option<JobMutant>,
    /// Run only the partition series.
    pub(crate) partitions: bool,
    pub(crate) family_mutant: Option<FamilyMutant>,
    pub(crate) quiet: bool,
    pub(crate) json: bool,
}

impl Args {
    pub(crate) fn parse(mut argv: impl Iterator<Item = String>) -> Result<Self, String> {
        let mut args = Self { threads: 1, ..Self::default() };
        let mut mutant_name = None;
        while let Some(arg) = argv.next() {
            match arg.as_str() {
                "--seeds" => args.seeds = Some(parse_value(&arg, argv.next())?),
                "--from" => args.first_seed = parse_value(&arg, argv.next())?,
                "--seed" => args.seed = Some(parse_value(&arg, argv.next())?),
                "--minutes" => args.minutes = Some(parse_value(&arg, argv.next())?),
                "--threads" => args.threads = parse_value(&arg, argv.next())?,
                "--mutants" => args.check_mutants = true,
                "--outlive" => args.single_survivor = true,
                "--jobs" => args.jobs = true,
                "--partitions" => args.partitions = true,
                "--quiet" => args.quiet = true,
                "--json" => args.json = true,
                "--mutant" => mutant_name = Some(argv.next().unwrap_or_default()),
                "--store" => {
                    let name = argv.next().unwrap_or_default();
                    let names: Vec<_> = Store::ALL.iter().map(|store| store.as_str()).collect();
                    let unknown =
                        || format!("unknown store {name}; expected one of: {}", names.join(", "));
                    args.store = Some(Store::from_name(&name).ok_or_else(unknown)?);
                }
                _ => return Err(format!("unknown argument {arg}")),
            }
        }
        if args.jobs && (args.store.is_some() || args.single_survivor) {
            return Err(String::from("--jobs cannot be combined with --store or --outlive"));
        }
        if args.partitions && (args.jobs || args.store.is_some() || args.single_survivor) {
            return Err(String::from("--partitions cannot be combined with another series"));
        }
        if let Some(name) = mutant_name {
            args.set_mutant(&name)?;
        }
        if args.seed.is_none()
            && args.seeds.is_none()
            && args.minutes.is_none()
            && !args.check_mutants
        {
            return Err(String::from("one of --seeds, --minutes, --seed and --mutants is needed"));
        }
        Ok(args)
    }

    fn set_mutant(&mut self, name: &str) -> Result<(), String> {
        let names: Vec<_> = if self.jobs {
            self.job_mutant = JobMutant::named(name);
            JobMutant::ALL.iter().map(|mutant| mutant.as_str()).collect()
        } else if self.partitions {
            self.family_mutant = FamilyMutant::named(name);
            FamilyMutant::ALL.iter().map(|mutant| mutant.as_str()).collect()
        } else if self.store.is_some() {
            self.store_mutant = StoreMutant::named(name);
            StoreMutant::ALL.iter().map(|mutant| mutant.as_str()).collect()
        } else {
            self.mutant = Mutant::named(name);
            Mutant::ALL.iter().map(|mutant| mutant.as_str()).collect()
        };
        if !names.contains(&name) {
            return Err(format!("unknown mutant {name}; expected one of: {}", names.join(", ")));
        }
        Ok(())
    }
}

pub(crate) fn parse_value<T: FromStr>(option: &str, arg: Option<String>) -> Result<T, String> {
    let arg = arg.ok_or_else(|| format!("{option} needs a number"))?;
    arg.parse().map_err(|_| format!("{option} needs a number, not {arg}"))
}

//! Recovery after permanently losing all nodes but one.

use tenure_sim::run_survivor;

const SEEDS: u64 = 24;

#[test]
fn any_survivor_recovers_without_reusing_tokens() {
    let mut grants = 0;
    for seed in 0..SEEDS {
        match run_survivor(seed, false).0 {
            Ok(recovery) => grants += recovery.grants,
            Err(violation) => panic!("seed {seed}: {violation}"),
        }
    }
    assert!(grants > 4 * SEEDS, "{grants}");
}

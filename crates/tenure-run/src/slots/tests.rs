//! What is done once, over days, versions and mistakes.

use super::{
    calendar::tests::{at, berlin},
    *,
};

const HOUR: Duration = Duration::from_secs(3600);
const DAY: Duration = Duration::from_secs(24 * 3600);

/// A store: one text, which only a higher one replaces.
#[derive(Default)]
struct Store {
    text: String,
    token: u64,
    texts: Option<Texts>,
}

impl Store {
    fn offer(&mut self, text: &str) -> bool {
        let higher = text > self.text.as_str();
        if higher {
            text.clone_into(&mut self.text);
        }
        higher
    }

    fn recorded(&self) -> Option<&str> {
        Some(self.text.as_str()).filter(|text| !text.is_empty())
    }

    /// The next tenure has this to do, and begins with it if it may.
    fn begins(&mut self, work: &Work, now: &str) -> Answer {
        self.token += 1;
        let answer = work.decide(self.recorded(), Token::new(self.token), at(now), "me");
        if let Answer::Take(texts) = &answer {
            assert!(self.offer(&texts.begun), "{texts:?} does not replace {:?}", self.text);
            self.texts = Some(texts.clone());
        }
        answer
    }

    /// The tenure that began last records what became of its work.
    fn says(&mut self, what: impl Fn(Texts) -> String) {
        let text = what(self.texts.take().unwrap());
        assert!(self.offer(&text), "{text:?} does not replace {:?}", self.text);
    }

    /// Whether the work was done now.
    fn runs(&mut self, work: &Work, now: &str) -> bool {
        let is_begun = matches!(self.begins(work, now), Answer::Take(_));
        if is_begun {
            self.says(|texts| texts.done);
        }
        is_begun
    }

    fn named(&mut self, name: &str) -> Answer {
        self.begins(&named(name), NOON)
    }

    fn period(&mut self, length: Duration, zone: &Zone, now: &str) -> bool {
        self.runs(&period(length, zone, now), now)
    }
}

const NOON: &str = "2026-12-17T12:00:00Z";

fn named(name: &str) -> Work {
    Work::new(&OncePer::Name(Value::new(name).unwrap()), at(NOON), false)
}

fn period(length: Duration, zone: &Zone, started: &str) -> Work {
    Work::new(&OncePer::Period(length, zone.clone()), at(started), false)
}

fn utc() -> Zone {
    Zone::named("UTC").unwrap()
}

#[test]
fn names_are_in_the_order_that_people_mean() {
    for names in [
        ["v1.9.0", "v1.10.0", "v1.11.0", "v2.0.0"],
        ["31.12.2026", "101.1", "102.1", "1000"],
        ["2026-12-17", "2026-12-18", "2027-01-01", "10000-01-01"],
        ["v2.0.0-beta", "v2.0.0-rc1", "v2.0.0", "v2.0.1-rc1"],
        ["a", "a9", "a10", "b1"],
        ["v1", "v1 \"b\"", "v1 c", "v1.2"],
    ] {
        let mut store = Store::default();
        for name in names {
            assert!(store.runs(&named(name), NOON), "{name} after {:?}", store.text);
            assert_eq!(store.named(name), Answer::Done);
        }
        // Never in silence: this one was perhaps never run.
        assert_eq!(store.named(names[1]), Answer::Passed);
    }
    let long = "x".repeat(Value::MAX_BYTES);
    assert!(matches!(Store::default().named(&long), Answer::Take(texts) if texts.begun == long));
}

/// Regression: one of 500 was killed in the middle, and all others said there was nothing to do.
#[test]
fn only_what_has_ended_well_is_called_done() {
    let mut store = Store::default();
    for work in [named("2026"), named("2026-12"), period(DAY, &utc(), NOON)] {
        assert!(matches!(store.begins(&work, NOON), Answer::Take(_)), "{:?}", store.text);
        // The leader that began the work is gone, or the work has failed.
        assert_eq!(store.begins(&work, NOON), Answer::Undone);
        store.says(|texts| texts.undone);
        assert_eq!(store.begins(&work, NOON), Answer::Undone);
    }
    // Whoever is asked to do it once more says how that ended.
    assert!(store.runs(&Work { again: true, ..period(DAY, &utc(), NOON) }, NOON));
    assert_eq!(store.begins(&period(DAY, &utc(), NOON), NOON), Answer::Done);
    let tomorrow = period(DAY, &utc(), "2026-12-18T12:00:00Z");
    assert!(matches!(store.begins(&tomorrow, NOON), Answer::Take(_)));
    // Nor when another one is given back after it.
    let next = period(DAY, &utc(), "2026-12-19T12:00:00Z");
    assert!(matches!(store.begins(&next, "2026-12-19T12:00:00Z"), Answer::Take(_)));
    store.says(|texts| texts.back);
    assert_eq!(store.begins(&tomorrow, "2026-12-19T12:00:00Z"), Answer::Undone);
}

#[test]
fn what_was_not_started_is_free_again_and_what_was_before_it_is_not() {
    let mut store = Store::default();
    for name in ["2026-12-16", "2026-12-17"] {
        for _ in 0..3 {
            assert!(matches!(store.named(name), Answer::Take(_)), "{name} after {:?}", store.text);
            store.says(|texts| texts.back);
        }
        assert!(store.runs(&named(name), NOON), "{name} after {:?}", store.text);
        assert_eq!(store.named(name), Answer::Done);
    }
    assert_eq!(store.named("2026-12-16"), Answer::Passed);
}

#[test]
fn no_night_is_skipped_when_the_clock_changes() {
    let (mut store, berlin) = (Store::default(), berlin());
    // Half past one by the clock on the wall; a second host comes a little later.
    for night in [
        "2027-03-26T00:30",
        "2027-03-27T00:30",
        "2027-03-28T00:30",
        "2027-03-28T23:30",
        "2027-03-29T23:30",
        "2027-10-29T23:30",
        "2027-10-30T23:30",
        "2027-11-01T00:30",
        "2027-11-02T00:30",
    ] {
        assert!(store.period(DAY, &berlin, &format!("{night}:00Z")), "{night}");
        assert!(!store.period(DAY, &berlin, &format!("{night}:02Z")), "{night}");
    }
}

#[test]
fn hosts_in_two_time_zones_do_it_once() {
    for (first, second) in [(&utc(), &berlin()), (&berlin(), &utc())] {
        let mut store = Store::default();
        for day in 1..=28 {
            for time in ["00:30", "23:30"] {
                let now = |second| format!("2027-03-{day:02}T{time}:{second}Z");
                let ran = store.period(DAY, first, &now("00"));
                assert!(!(store.period(DAY, second, &now("01")) && ran), "{}", now("00"));
            }
        }
    }
}

#[test]
fn what_a_version_without_time_zones_has_recorded_counts() {
    let berlin = berlin();
    // The old version ran half an hour after midnight in Berlin: the day before in UTC.
    let before = || Store { text: "2026-12-16T00:00:00.000Z".into(), ..Store::default() };
    assert!(!before().period(DAY, &berlin, "2026-12-16T23:30:05Z"), "in the same minute");
    assert!(!before().period(DAY, &berlin, "2026-12-16T12:00:00Z"));
    assert!(before().period(DAY, &berlin, "2026-12-17T23:30:00Z"));
    // And what this version records counts for the old one.
    let mut store = Store::default();
    assert!(store.period(DAY, &berlin, "2026-12-17T08:00:00Z"));
    assert!(!store.offer("2026-12-17T00:00:00.000Z"));
    assert!(store.offer("2026-12-18T00:00:00.000Z"));
    let mut store = Store::default();
    assert!(store.runs(&named("v1.9.0"), NOON));
    assert!(!store.offer("v1.9.0") && matches!(store.named("v1.10.0"), Answer::Take(_)));
    assert!(!store.offer("v1.9.0") && !store.offer("v1.10.0"));
    store.says(|texts| texts.back);
    assert!(!store.offer("v1.9.0"));
}

/// Versions that know marks, and not whose word they are: what they leave standing says nothing of what they
/// have done.
#[test]
fn what_a_version_without_fates_has_recorded_is_done() {
    const OLD: &str = "v1.9.0 !00000000000000000007=v1.10.0";
    let mut store = Store { text: OLD.into(), token: 7, ..Store::default() };
    assert_eq!(store.named("v1.10.0"), Answer::Done);
    assert!(matches!(store.named("v1.11.0"), Answer::Take(_)));
    store.says(|texts| texts.undone);
    assert_eq!(store.named("v1.11.0"), Answer::Undone);
    // The old version reads the name behind the mark, and keeps what stands before it.
    let (front, rest) = store.text.split_once(" !").unwrap();
    assert_eq!(&rest[20..], ">v1.11.0");
    store.token += 1;
    let next = format!("{front} !{:020}=v1.12.0", store.token);
    assert!(store.offer(&next));
    assert_eq!(store.named("v1.12.0"), Answer::Done);
    assert!(store.runs(&named("v1.13.0"), NOON));
    assert!(store.text.starts_with("v1.9.0 #") && store.text.len() < 100, "{}", store.text);
}

#[test]
fn a_least_distance_is_counted_from_the_last_start() {
    let mut store = Store::default();
    let mut runs = |now: &str| store.runs(&Work::apart(HOUR, at(now), false), now);
    assert!(runs("2026-12-17T10:59:00Z"));
    assert!(!runs("2026-12-17T11:01:00Z") && !runs("2026-12-17T11:58:59Z"));
    assert!(runs("2026-12-17T11:59:00Z") && !runs("2026-12-17T12:30:00Z"));
    assert!(runs("2026-12-18T00:00:00Z"));
}

/// Regression: when the job took longer than the least distance, every host ran it, one after the
/// other, for each time that cron had started it there.
#[test]
fn who_waited_for_a_long_run_does_not_repeat_it() {
    let mut store = Store::default();
    let mut runs =
        |started: &str, now: &str| store.runs(&Work::apart(HOUR, at(started), false), now);
    assert!(runs("2026-12-17T10:00:00Z", "2026-12-17T10:00:00Z"));
    let end = "2026-12-17T11:15:00Z";
    assert!(!runs("2026-12-17T10:00:00Z", end) && !runs("2026-12-17T10:30:00Z", end));
    assert!(runs("2026-12-17T11:00:00Z", end) && !runs("2026-12-17T11:00:01Z", end));
    // The instance was elected in time, and needed a moment for that.
    assert!(runs("2026-12-17T12:14:59.900Z", "2026-12-17T12:15:00Z"));
}

/// A host whose clock was years ahead for a minute kept the job from ever running again, and what it was
/// told to do about that helped for one night.
#[test]
fn a_start_in_the_future_is_told_and_corrected_for_good() {
    let day = |day: u32| format!("2026-12-{day}T12:00:00Z");
    let works: [fn(&str, bool) -> Work; 2] = [
        |started, again| Work::new(&OncePer::Period(DAY, utc()), at(started), again),
        |started, again| Work::apart(DAY, at(started), again),
    ];
    for work in works {
        let mut store = Store::default();
        assert!(store.period(DAY, &utc(), "2036-01-01T00:00:00Z"));
        for _ in 0..2 {
            assert_eq!(store.begins(&work(NOON, false), NOON), Answer::Stuck);
        }
        assert!(store.runs(&work(&day(17), true), &day(17)));
        assert!(!store.runs(&work(&day(17), false), &day(17)), "once");
        assert!(store.runs(&work(&day(18), false), &day(18)), "{}", store.text);
    }
    // A change from names to times, and back, is told and corrected likewise.
    let mut store = Store::default();
    assert!(store.runs(&named("v1.9.0"), NOON));
    assert_eq!(store.begins(&period(DAY, &utc(), NOON), NOON), Answer::Stuck);
    assert!(store.runs(&Work { again: true, ..period(DAY, &utc(), NOON) }, NOON));
    assert!(store.period(DAY, &utc(), &day(18)));
    assert_eq!(store.named("1.9.0"), Answer::Stuck);
    assert!(store.runs(&Work { again: true, ..named("1.9.0") }, NOON));
    assert!(store.runs(&named("1.10.0"), NOON));
    // Not what was only overtaken: it is run once more, and the later one stays taken.
    assert_eq!(store.begins(&Work { again: true, ..named("1.9.5") }, NOON), Answer::Passed);
}

/// After a night without a store, hours whose turn never came were called done.
#[test]
fn who_waited_longest_comes_first_and_who_was_overtaken_says_so() {
    let started = |hour: u32| format!("2026-12-17T{hour:02}:00:00Z");
    let (now, mut store) = (at("2026-12-17T12:30:00Z"), Store::default());
    let yields = |store: &Store, hour| {
        period(HOUR, &utc(), &started(hour)).yields(store.recorded(), now).unwrap_or_default()
    };
    // Nobody knows what was done before.
    assert!(yields(&store, 5) < yields(&store, 6) && yields(&store, 11) < yields(&store, 12));
    assert!(store.period(HOUR, &utc(), &started(4)));
    assert_eq!(
        (5..9).map(|hour| yields(&store, hour)).collect::<Vec<_>>(),
        [Duration::ZERO, BACK + TURN, BACK + TURN * 2, BACK + TURN * 3]
    );
    // Who was elected at once has left nobody behind.
    assert_eq!(period(HOUR, &utc(), &started(9)).yields(store.recorded(), at(&started(9))), None);
    assert!(store.period(HOUR, &utc(), &started(7)));
    assert_eq!(store.begins(&period(HOUR, &utc(), &started(6)), NOON), Answer::Passed);
    // A clock that is a little late is no reason.
    let late = period(HOUR, &utc(), "2026-12-17T06:59:59.500Z");
    assert_eq!(store.begins(&late, NOON), Answer::Done);
}

#[test]
fn a_leader_that_wakes_up_too_late_replaces_nothing() {
    let mut store = Store::default();
    assert!(store.period(DAY, &utc(), "2026-12-16T12:00:00Z"));
    let work = period(DAY, &utc(), "2026-12-17T12:00:09Z");
    // The late leader has read what is recorded, and sleeps.
    store.token += 1;
    let late =
        work.decide(store.recorded(), Token::new(store.token), at("2026-12-17T12:00:09Z"), "me");
    assert!(store.period(DAY, &utc(), NOON));
    let Answer::Take(texts) = late else { panic!("{late:?}") };
    for text in [texts.begun, texts.back, texts.undone, texts.done] {
        assert!(!store.offer(&text), "{text}");
    }
}

#[test]
fn people_hear_who_did_it_when_and_what_for() {
    let tell = |work: &Work, name: &str| {
        let election = tenure_core::ElectionName::new("job").unwrap();
        let slot = tenure::Slot { election, name: Value::new(name).unwrap(), token: Token::new(7) };
        work.tell(&SlotHolder { slot, by: String::from("web-1, user app, ./job") })
    };
    let by = "(web-1, user app, ./job, token 7)";
    let ran = "2026-12-17T08:44:30.137Z";
    for (length, expected) in [
        (HOUR, "ran at 09:44 for the hour of 09:00"),
        (DAY, "ran at 09:44 for the day of 2026-12-17"),
        (10 * HOUR / 60, "ran at 09:44:30 for the 10m from 09:40:00"),
        (7 * DAY, "ran at 2026-12-17 09:44 for the 168h from 2026-12-17 00:00"),
    ] {
        let work = period(length, &berlin(), "2026-12-17T08:47:00Z");
        assert_eq!(tell(&work, ran), format!("{expected} {by}"));
    }
    assert_eq!(tell(&named("v1"), "v1"), format!("slot v1 was taken before {by}"));
}

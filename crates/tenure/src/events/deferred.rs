//! The `tracing` subscriber of the lease worker's thread. It copies each event to the log thread, so
//! that no store driver, nor any library below it, can block a renewal by logging.

use core::{cell::OnceCell, fmt};
use std::sync::OnceLock;

use tracing::{
    Dispatch, Event, Metadata, Subscriber, Value,
    dispatcher::{self, DefaultGuard},
    field::{self, Field, Visit},
    level_filters::LevelFilter,
    span::{self, Attributes, Id},
    subscriber::{Interest, NoSubscriber},
};

/// Maximum number of fields that are kept of one event.
const MAX_FIELDS: usize = 32;

type Enqueue = Box<dyn Fn(Record)>;

thread_local! {
    static LOG: OnceCell<(Enqueue, DefaultGuard)> = const { OnceCell::new() };
}

/// Defers the current thread's events until it exits. Does nothing while the application has no
/// subscriber: setting one would stop `tracing` from forwarding to the `log` crate in all threads.
pub(super) fn install(enqueue: Enqueue) {
    // Shared by all electors, because each new `Dispatch` revisits every call site.
    static DISPATCH: OnceLock<Dispatch> = OnceLock::new();
    let current = dispatcher::get_default(Dispatch::clone);
    if !current.is::<NoSubscriber>() {
        let dispatch = DISPATCH.get_or_init(|| Dispatch::new(DeferringSubscriber(current)));
        LOG.with(|cell| {
            _ = cell.get_or_init(|| (enqueue, dispatcher::set_default(dispatch)));
        });
    }
}

/// An owned copy of a `tracing` event.
pub(super) struct Record {
    metadata: &'static Metadata<'static>,
    values: Vec<(Field, Box<dyn Value + Send>)>,
}

impl Record {
    /// Passes the event to the application's subscriber.
    pub(super) fn write(&self) {
        let Some((first, _)) = self.values.first() else { return };
        let mut values = [(first, None::<&dyn Value>); MAX_FIELDS];
        for (slot, (field, value)) in values.iter_mut().zip(&self.values) {
            *slot = (field, Some(&**value));
        }
        // Per-layer filters keep their decision in a thread-local, and this is not the thread that asked
        // them. So ask again, except for a record of the `log` crate: that was already filtered by its real
        // target, and here has only the target `log`.
        let is_enabled = dispatcher::get_default(|dispatch| dispatch.enabled(self.metadata));
        if is_enabled || self.metadata.target() == "log" {
            Event::dispatch(self.metadata, &self.metadata.fields().value_set(&values));
        }
    }
}

impl fmt::Debug for Record {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Record").finish_non_exhaustive()
    }
}

macro_rules! copy_values {
    ($($method:ident: $type:ty),*) => {$(
        fn $method(&mut self, field: &Field, value: $type) {
            self.values.push((field.clone(), Box::new(value.to_owned())));
        }
    )*};
}

impl Visit for Record {
    copy_values!(record_bool: bool, record_i64: i64, record_u64: u64, record_f64: f64, record_str: &str);

    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        self.values.push((field.clone(), Box::new(field::display(format!("{value:?}")))));
    }
}

/// Queues events, and forwards everything else to the application's subscriber.
struct DeferringSubscriber(Dispatch);

impl Subscriber for DeferringSubscriber {
    fn event(&self, event: &Event<'_>) {
        let mut record = Record { metadata: event.metadata(), values: Vec::new() };
        event.record(&mut record);
        // Fails only while the thread exits.
        let _ = LOG.try_with(|cell| cell.get().map(|(enqueue, _)| enqueue(record)));
    }

    /// `tracing` uses the most verbose hint of all subscribers, so `OFF` leaves the level to the
    /// application's.
    fn max_level_hint(&self) -> Option<LevelFilter> {
        Some(LevelFilter::OFF)
    }

    fn register_callsite(&self, metadata: &'static Metadata<'static>) -> Interest {
        self.0.register_callsite(metadata)
    }

    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        self.0.enabled(metadata)
    }

    fn new_span(&self, span: &Attributes<'_>) -> Id {
        self.0.new_span(span)
    }

    fn record(&self, span: &Id, values: &span::Record<'_>) {
        self.0.record(span, values);
    }

    fn record_follows_from(&self, span: &Id, follows: &Id) {
        self.0.record_follows_from(span, follows);
    }

    fn enter(&self, span: &Id) {
        self.0.enter(span);
    }

    fn exit(&self, span: &Id) {
        self.0.exit(span);
    }

    fn clone_span(&self, span: &Id) -> Id {
        self.0.clone_span(span)
    }

    fn try_close(&self, span: Id) -> bool {
        self.0.try_close(span)
    }
}

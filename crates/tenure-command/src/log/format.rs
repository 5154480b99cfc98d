//! Formats each log event as one line of text or JSON, and passes it to its stream's queue.

use std::{
    fmt,
    io::{self, IsTerminal, Write},
    os::fd::AsFd,
};

use jiff::Timestamp;
use serde_json::Value;
use tracing::{
    Event, Level, Subscriber,
    field::{Field, Visit},
    span,
};
use tracing_subscriber::{Layer, layer::Context, registry::LookupSpan};

use super::{AUDIT_TARGET, CONTEXT, Config, EVENTS_TARGET, FAILURE_TARGET, OUTPUT_TARGET};
use crate::output::{
    human::Styler,
    json, plain,
    queue::{DROPS_TARGET, Priority, STDERR, STDOUT},
};

pub(super) struct Lines(pub(super) &'static Config);

impl<S: Subscriber + for<'a> LookupSpan<'a>> Layer<S> for Lines {
    fn on_new_span(&self, values: &span::Attributes<'_>, id: &span::Id, spans: Context<'_, S>) {
        let mut fields = Fields::of_process();
        values.record(&mut fields);
        spans.span(id).inspect(|span| span.extensions_mut().insert(fields));
    }

    fn on_event(&self, event: &Event<'_>, spans: Context<'_, S>) {
        let inherited = spans.event_span(event).and_then(|span| span.extensions().get().cloned());
        let mut fields = inherited.unwrap_or_else(Fields::of_process);
        event.record(&mut fields);
        let (level, target) = (*event.metadata().level(), event.metadata().target());
        let (stdout, stderr) = (io::stdout(), io::stderr());
        let (stream, fd, priority) = match target {
            EVENTS_TARGET => (&STDOUT, stdout.as_fd(), Priority::Normal),
            AUDIT_TARGET => (&STDERR, stderr.as_fd(), Priority::Audit),
            DROPS_TARGET | FAILURE_TARGET => (&STDERR, stderr.as_fd(), Priority::Essential),
            _ => (&STDERR, stderr.as_fd(), Priority::Normal),
        };
        if self.0.is_json || level > Level::INFO || !target.starts_with("tenure") {
            // A record of the `log` crate has its target in a field.
            fields.set("target", fields.text("log.target").unwrap_or(target).to_owned());
        }
        let line = if self.0.is_json {
            fields.to_json(level)
        } else {
            let styler = Styler { use_color: self.0.color.is_enabled_for(&fd), columns: None };
            fields.to_text(level, styler, fd.is_terminal())
        };
        if target == OUTPUT_TARGET {
            let _ = stderr.lock().write_all(line.as_bytes());
        } else {
            stream.print(line.as_bytes(), priority);
        }
    }
}

/// The fields of a line, in order. The first is its message.
#[derive(Clone)]
struct Fields(Vec<(&'static str, Value)>);

impl Fields {
    fn of_process() -> Self {
        let mut fields = Self(vec![("message", "".into())]);
        CONTEXT.get().into_iter().flatten().for_each(|(key, text)| fields.set(key, text.as_str()));
        fields
    }

    fn set(&mut self, key: &'static str, value: impl Into<Value>) {
        match self.0.iter_mut().find(|field| field.0 == key) {
            Some(field) => field.1 = value.into(),
            None => self.0.push((key, value.into())),
        }
    }

    fn text(&self, key: &str) -> Option<&str> {
        self.0.iter().find(|field| field.0 == key)?.1.as_str()
    }

    fn to_json(&self, level: Level) -> String {
        let mut line = format!(r#"{{"timestamp":"{:.6}","level":"{level}""#, Timestamp::now());
        line.extend(self.0.iter().map(|(key, value)| format!(",{key:?}:{}", json::text(value))));
        line + "}\n"
    }

    fn to_text(&self, level: Level, styler: Styler, is_terminal: bool) -> String {
        let time = Timestamp::now().strftime(if is_terminal { "%T%.3f" } else { "%FT%T%.3fZ" });
        let level = match level {
            Level::ERROR => styler.bad("ERROR"),
            Level::WARN => styler.warning(" WARN"),
            _ => format!("{level:>5}"),
        };
        let mut text = self.text("message").unwrap_or_default().replace('\n', "\\n");
        let needs_quotes = |c: char| c.is_whitespace() || matches!(c, '"' | '=' | '\\');
        for (key, value) in self.0[1..].iter().filter(|(key, _)| !key.starts_with("log.")) {
            let word = value.as_str().filter(|text| !text.contains(needs_quotes));
            text +=
                &word.map_or_else(|| format!(" {key}={value}"), |word| format!(" {key}={word}"));
        }
        format!("{} {level} {}\n", styler.dim(time.to_string()), plain::escape_invisible(&text))
    }
}

macro_rules! record_values {
    ($($method:ident: $type:ty),*) => {$(
        fn $method(&mut self, field: &Field, value: $type) {
            self.set(field.name(), value);
        }
    )*};
}

impl Visit for Fields {
    record_values!(record_bool: bool, record_i64: i64, record_u64: u64, record_f64: f64, record_str: &str);

    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        self.set(field.name(), format!("{value:?}"));
    }
}

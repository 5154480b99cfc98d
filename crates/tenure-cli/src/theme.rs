//! Text styles for the full-screen views.

use ratatui::style::{Color, Modifier, Style};

/// The text styles of a view.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Theme {
    /// Whether to use colours.
    pub(crate) colour: bool,
}

impl Theme {
    fn coloured(self, colour: Color) -> Style {
        if self.colour { Style::new().fg(colour) } else { Style::new() }
    }

    /// Healthy.
    pub(crate) fn good(self) -> Style {
        self.coloured(Color::Green)
    }

    /// Unknown or waiting.
    pub(crate) fn warning(self) -> Style {
        self.coloured(Color::Yellow)
    }

    /// Unhealthy.
    pub(crate) fn bad(self) -> Style {
        self.coloured(Color::Red)
    }

    /// Secondary text.
    pub(crate) fn dim() -> Style {
        Style::new().add_modifier(Modifier::DIM)
    }

    /// Emphasized text.
    pub(crate) fn strong() -> Style {
        Style::new().add_modifier(Modifier::BOLD)
    }
}

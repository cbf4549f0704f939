//! Takes over the terminal for a view that is redrawn in place, and restores it afterwards.

use std::io::{self, IsTerminal};

use rustix::termios::{self, LocalModes, OptionalActions, SpecialCodeIndex, Termios};
use tokio::io::AsyncReadExt;

use crate::failure::Failure;
use crate::screen::Screen;

/// Switches to the alternate screen, hides the cursor, and turns line wrapping off.
const ENTER: &str = "\x1b[?1049h\x1b[?25l\x1b[?7l";
/// Undoes [`ENTER`].
const LEAVE: &str = "\x1b[?7h\x1b[?25h\x1b[?1049l";

/// The alternate screen. Dropping it brings back what the terminal showed before.
pub struct FullScreen<'a> {
    screen: &'a Screen,
    /// The previous settings of standard input, if that is a terminal.
    saved: Option<Termios>,
}

impl<'a> FullScreen<'a> {
    /// Switches to the alternate screen, and has keys delivered at once and without echo.
    pub fn enter(screen: &'a Screen) -> Result<Self, Failure> {
        let entered = Self { screen, saved: termios::tcgetattr(io::stdin()).ok() };
        if let Some(mut settings) = entered.saved.clone() {
            settings.local_modes -= LocalModes::ICANON | LocalModes::ECHO;
            settings.special_codes[SpecialCodeIndex::VMIN] = 1;
            // Ctrl-Z and Ctrl-\ would return to the shell without restoring the terminal.
            settings.special_codes[SpecialCodeIndex::VSUSP] = 0;
            settings.special_codes[SpecialCodeIndex::VQUIT] = 0;
            termios::tcsetattr(io::stdin(), OptionalActions::Now, &settings)
                .map_err(|error| Failure::Local(error.into()))?;
        }
        screen.write(ENTER)?;
        Ok(entered)
    }

    /// Replaces the screen's content. The lines must be escaped already.
    pub fn draw(&self, lines: &[String]) -> Result<(), Failure> {
        let lines = Vec::from_iter(lines.iter().map(|line| format!("\x1b[2K{line}")));
        // Erases only below the new content and then line by line, because erasing everything flickers.
        self.screen.write(&format!("\x1b[{};1H\x1b[J\x1b[H{}", lines.len().max(1), lines.join("\n")))
    }
}

impl Drop for FullScreen<'_> {
    fn drop(&mut self) {
        // If the terminal is gone, there is nothing to restore.
        let _ = self.screen.write(LEAVE);
        if let Some(saved) = &self.saved {
            let _ = termios::tcsetattr(io::stdin(), OptionalActions::Now, saved);
        }
    }
}

/// Returns when the user presses `q`.
pub async fn quit_key() {
    if io::stdin().is_terminal() {
        let mut keys = tokio::io::stdin();
        while let Ok(key) = keys.read_u8().await {
            if key == b'q' {
                return;
            }
        }
    }
    std::future::pending().await
}

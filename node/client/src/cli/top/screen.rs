//! The terminal during `longshore top`: in raw mode, on the alternate screen, without a cursor. It
//! is restored in every case.

use std::io::{self, Write};
use std::sync::Once;
use std::sync::atomic::{AtomicBool, Ordering};

use crossterm::cursor::{Hide, Show};
use crossterm::execute;
use crossterm::terminal::{EnterAlternateScreen, LeaveAlternateScreen, disable_raw_mode, enable_raw_mode};
use ratatui::backend::CrosstermBackend;
use ratatui::{Frame, Terminal};

/// Whether the terminal has to be restored.
static OPEN: AtomicBool = AtomicBool::new(false);

type Out<'a> = &'a mut Box<dyn Write + Send>;

/// Restores the terminal when it is dropped, and before a panic prints its message.
pub(in crate::cli) struct Screen<'a> {
    terminal: Terminal<CrosstermBackend<Out<'a>>>,
}

impl<'a> Screen<'a> {
    /// # Errors
    /// If the process has no terminal, or it cannot be written to.
    pub(in crate::cli) fn open(out: Out<'a>) -> io::Result<Self> {
        restore_on_panic();
        OPEN.store(true, Ordering::SeqCst);
        let opened = enable_raw_mode().and_then(|()| execute!(out, EnterAlternateScreen, Hide));
        let terminal = opened.and_then(|()| Terminal::new(CrosstermBackend::new(out)));
        terminal.map(|terminal| Self { terminal }).inspect_err(|_| restore())
    }

    /// Draws a frame in the size that the terminal has now.
    pub(in crate::cli) fn draw(&mut self, render: impl FnOnce(&mut Frame<'_>)) -> io::Result<()> {
        self.terminal.draw(render).map(drop)
    }

    /// Lines of the screen.
    pub(in crate::cli) fn height(&self) -> u16 {
        self.terminal.size().map_or(0, |size| size.height)
    }
}

impl Drop for Screen<'_> {
    fn drop(&mut self) {
        restore();
    }
}

/// Restores the terminal, once. Ignores errors: if the terminal is gone, nobody can read them.
fn restore() {
    if OPEN.swap(false, Ordering::SeqCst) {
        let _ = disable_raw_mode();
        let _ = execute!(io::stdout(), LeaveAlternateScreen, Show);
    }
}

/// A message on the alternate screen would vanish with it, and raw mode would break its lines.
fn restore_on_panic() {
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        let before = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            restore();
            before(panic);
        }));
    });
}
